/* Decode the protobuf body of a push into columns; wire/push_proto.py has its grammar.
 *
 * Unknown fields are skipped. Of a field that occurs twice, the last one counts. */
#include "push.h"

enum { VARINT, FIXED64, BYTES, FIXED32 = 5 };
#define TAG(number, type) ((number) << 3 | (type))

static const i64 NS_PER_S = 1000000000, SECONDS_MAX = INT64_MAX / 1000000000 - 1;

struct field {
    u64 tag, number;
    struct span bytes;
};

/* May read into the padding; the caller compares the result with the end. */
static inline const u8 *read_varint(const u8 *at, u64 *number, bool *is_valid) {
    *number = 0;
    for (u32 shift = 0; shift < 63; shift += 7) {
        *number |= (u64)(*at & 0x7F) << shift;
        if (*at++ < 0x80)
            return at;
    }
    *number |= (u64)*at << 63;
    *is_valid &= *at < 2;
    return at + 1;
}

/* Take the next field off a message; false at its end, and after any error. */
static inline bool next_field(struct push *push, struct span *message, struct field *field) {
    if (message->at == message->end || *push->outcome != DECODED)
        return false;
    bool is_valid = true;
    const u8 *at = read_varint(message->at, &field->tag, &is_valid);
    u64 size = 0;
    switch (field->tag & 7) {
    case VARINT: at = read_varint(at, &field->number, &is_valid); break;
    case BYTES: at = read_varint(at, &size, &is_valid); break;
    case FIXED64: size = 8; break;
    case FIXED32: size = 4; break;
    default: is_valid = false;
    }
    if (!is_valid || field->tag < TAG(1, 0) || at > message->end || size > (u64)(message->end - at)) {
        *push->outcome = MALFORMED;
        return false;
    }
    message->at = at + size;
    field->bytes = (struct span){at, message->at};
    return true;
}

static inline u8 *copy_to(struct texts *texts, struct span text) {
    return copy(texts->to, text.at, text.end - text.at);
}

static void read_pair(struct push *push, struct span pair) {
    struct span name = {0}, value = {0};
    for (struct field field; next_field(push, &pair, &field);)
        if (field.tag == TAG(1, BYTES))
            name = field.bytes;
        else if (field.tag == TAG(2, BYTES))
            value = field.bytes;
    add_pair(push, copy_to(&push->name, name), copy_to(&push->value, value));
}

static void read_time(struct push *push, struct span time, i64 *seconds, int32_t *nanos) {
    for (struct field field; next_field(push, &time, &field);)
        if (field.tag == TAG(1, VARINT))
            *seconds = field.number;
        else if (field.tag == TAG(2, VARINT))
            *nanos = field.number;
}

static void read_entry(struct push *push, struct span entry) {
    struct span line = {0};
    i64 seconds = 0;
    int32_t nanos = 0;
    for (struct field field; next_field(push, &entry, &field);)
        if (field.tag == TAG(1, BYTES))
            read_time(push, field.bytes, &seconds, &nanos);
        else if (field.tag == TAG(2, BYTES))
            line = field.bytes;
        else if (field.tag == TAG(3, BYTES))
            read_pair(push, field.bytes);
    if (seconds > SECONDS_MAX || seconds < -SECONDS_MAX)
        *push->outcome = TIME_OUT_OF_RANGE;
    add_row(push, (u64)seconds * NS_PER_S + nanos, copy_to(&push->line, line));
}

static void read_stream(struct push *push, struct span stream) {
    struct span labels = {push->body, push->body};
    u32 first_row = push->count->rows;
    for (struct field field; next_field(push, &stream, &field);)
        if (field.tag == TAG(1, BYTES))
            labels = field.bytes;
        else if (field.tag == TAG(2, BYTES))
            read_entry(push, field.bytes);
    add_stream(push, labels, first_row);
}

KERNEL(decode_proto, struct push)(struct push *push) {
    begin_push(push);
    *push->outcome = DECODED;
    struct span request = {push->body, push->body + push->body_bytes};
    for (struct field field; next_field(push, &request, &field);)
        if (field.tag == TAG(1, BYTES))
            read_stream(push, field.bytes);
}
