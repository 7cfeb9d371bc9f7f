/* Decode the JSON body of a push into columns (wire/push/columns.py):
 *
 *     {"streams": [{"stream": {name: text}, "values": [[ns, line], …]}, …]}
 *
 * An entry may have a third element, an object of strings with its structured metadata. A body of
 * any other form, valid or not, is reported as MALFORMED and left to the caller to decode. */
#define RAW_CONTROLS
#include "json.h"
#include "push.h"
#include "push_layout.h"

enum { DIGITS_MAX = 19 };

/* If the next eight bytes are digits, append them to the number. */
static inline bool read_eight_digits(const u8 *at, u64 *number) {
    u64 digits;
    __builtin_memcpy(&digits, at, sizeof digits);
    digits ^= 0x3030303030303030;
    if ((digits | (digits + 0x0606060606060606)) & 0xF0F0F0F0F0F0F0F0)
        return false;
    digits = (digits * 10 + (digits >> 8)) & 0x00FF00FF00FF00FF;
    digits = (digits * 100 + (digits >> 16)) & 0x0000FFFF0000FFFF;
    *number = *number * 100000000 + (u32)(digits * 10000 + (digits >> 32));
    return true;
}

static const u8 *read_time(const u8 *at, i64 *time) {
    at = expect(at, '"');
    if (!at)
        return NULL;
    bool is_negative = *at == '-';
    const u8 *first = at += is_negative;
    u64 number = 0;
    while (at - first < 16 && read_eight_digits(at, &number))
        at += 8;
    for (; *at >= '0' && *at <= '9'; at++) {
        if (at - first == DIGITS_MAX)
            return NULL;
        number = number * 10 + (*at - '0');
    }
    if (at == first || *at != '"' || number > INT64_MAX)
        return NULL;
    *time = is_negative ? -(i64)number : (i64)number;
    return at + 1;
}

static const u8 *read_labels(const u8 *at, struct span *labels) {
    bool more;
    labels->at = past_space(at);
    at = begin(at, '{', &more);
    while (at && more)
        at = next(past_text(expect(past_text(at), ':')), '}', &more);
    return labels->end = at;
}

static const u8 *read_metadata(const u8 *at, struct push *push) {
    bool more;
    const u8 *first = at = begin(at, '{', &more);
    while (at && more) {
        u8 *name = push->name.to, *value = push->value.to;
        at = next(copy_text(expect(copy_text(at, &name), ':'), &value), '}', &more);
        add_pair(push, name, value);
        if (at - first > (ptrdiff_t)push->metadata_bytes_max)
            return NULL;
    }
    return at;
}

static const u8 *read_entries(const u8 *at, struct push *push) {
    bool more, has_metadata;
    at = begin(at, '[', &more);
    while (at && more) {
        i64 time = 0;
        u8 *line = push->line.to;
        at = read_time(expect(at, '['), &time);
        at = next(copy_text(expect(at, ','), &line), ']', &has_metadata);
        if (at && has_metadata)
            at = expect(read_metadata(at, push), ']');
        add_row(push, time, line);
        at = next(at, ']', &more);
    }
    return at;
}

static const u8 *read_stream(const u8 *at, struct push *push) {
    bool more, has_entries = false;
    struct span labels = {0};
    u32 first_row = push->count->rows;
    at = begin(at, '{', &more);
    while (at && more) {
        const u8 *object = expect_key(at, "stream");
        if (object ? labels.at != NULL : has_entries)
            return NULL;
        at = object ? read_labels(object, &labels) : read_entries(expect_key(at, "values"), push);
        has_entries |= !object;
        at = next(at, '}', &more);
    }
    add_stream(push, labels, first_row);
    return labels.at ? at : NULL;
}

/* Parsing a truncated body runs into the next body; the final position check detects that. */
static void read_request(struct push *push, struct span body) {
    bool more;
    const u8 *at = begin(expect_key(expect(body.at, '{'), "streams"), '[', &more);
    while (at && more)
        at = next(read_stream(at, push), ']', &more);
    at = expect(at, '}');
    if (!at || at > body.end || past_space(at) < body.end)
        *push->outcome = MALFORMED;
}

KERNEL(decode_json, struct decoding)(struct decoding *decoding) { decode(decoding, read_request); }
