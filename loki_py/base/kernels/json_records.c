/* Rewrite JSON so that each record is one line (importing/formats/json_records.py).
 *
 * A record is a top-level object, an item of a top-level array, or an item of a wrapper: of the
 * array under `key` in a top-level object, or of a later array of objects in it. A record that
 * spans lines loses the white space between its tokens.
 * Everything else at the top level, such as text or a cut-off record, is copied unchanged.
 *
 * Functions return the position after what they read, NULL if it is not JSON, or a position after
 * `end` if the input ends too early to tell. */
#include "json.h"

enum { DEPTH_MAX = 128 };

/* IN_ARRAY + n means that n objects enclose the array. */
enum place { AT_LINE_START, IN_LINE, IN_ARRAY };

struct progress { u32 place, read_bytes, written_bytes, is_rewritten, is_invalid; };

struct records {
    const u8 *text;
    u32 size, place;
    u32 is_final; /* do not wait for the rest of a top-level value */
    u32 splits_arrays, key_size;
    const u8 *key;
    u8 *out; /* twice the size of `text` */
    struct progress *progress;
};

static inline bool is_read(const u8 *at, const u8 *end) { return at && at <= end; }

static inline const u8 *past_blanks(const u8 *at) {
    while (*at == ' ' || *at == '\t' || *at == '\r')
        at++;
    return at;
}

static const u8 *past_key(const u8 *at, const u8 *end) {
    at = past_text(at);
    if (!is_read(at, end))
        return at;
    return past_space(at) == end ? end + 1 : expect(at, ':');
}

/* Read a string, or a word such as a number, `true` or `NaN`. */
static const u8 *past_scalar(const u8 *at, const u8 *end) {
    if (*at == '"')
        return past_text(at);
    const u8 *first = at;
    while ((*at >= '0' && *at <= '9') || ((*at | 0x20) >= 'a' && (*at | 0x20) <= 'z')
           || *at == '-' || *at == '+' || *at == '.')
        at++;
    return at == first ? NULL : at + (at == end);
}

static const u8 *past_value(const u8 *at, const u8 *end) {
    u8 closers[DEPTH_MAX];
    u32 depth = 0;
    for (bool wants_value = true; is_read(at, end) && (depth || wants_value);) {
        at = past_space(at);
        if (at == end)
            return end + 1;
        if (wants_value && *at != '{' && *at != '[') {
            at = past_scalar(at, end);
            wants_value = false;
            continue;
        }
        if (wants_value) {
            if (depth == DEPTH_MAX)
                return NULL;
            closers[depth++] = *at + 2;
            at = begin(at, *at, &wants_value);
        } else {
            at = next(at, closers[depth - 1], &wants_value);
        }
        if (!wants_value)
            depth--;
        else if (closers[depth - 1] == '}')
            at = past_key(at, end);
    }
    return at;
}

static bool is_records_key(const struct records *records, const u8 *quote) {
    for (u32 i = 0; i < records->key_size; i++)
        if (quote[1 + i] != records->key[i] || quote[1 + i] == '"')
            return false;
    return quote[1 + records->key_size] == '"';
}

/* Read a wrapper up to the first item of an array of records; `*depth` objects are then open. If
 * there is none, read to the wrapper's end, where `*depth` is 0. */
static const u8 *past_other_fields(const struct records *records, const u8 *at, const u8 *end,
                                   u32 *depth) {
    bool is_after_records = *depth;
    while (is_read(at, end) && (at = past_space(at)) < end) {
        if (*at == '{' || *at == '}' || *at == ',') {
            *depth += (*at == '{') - (*at == '}');
            at = *depth < DEPTH_MAX ? at + 1 : NULL;
            if (!*depth)
                return at;
            continue;
        }
        const u8 *value = past_key(at, end);
        if (!is_read(value, end))
            return value;
        value = past_space(value);
        if (*value == '['
            && (is_after_records ? *past_space(value + 1) == '{' : is_records_key(records, at)))
            return value + 1;
        at = *value == '{' ? value : past_value(value, end);
    }
    return at ? end + 1 : NULL;
}

static const u8 *line_end(const u8 *at, const u8 *end) {
    for (; at < end; at += STEP) {
        u32 found = wasm_i8x16_bitmask(equal(at, all('\n')));
        if (found)
            return at + least(__builtin_ctz(found), end - at);
    }
    return end;
}

static void write(struct records *records, const u8 *at, const u8 *end) {
    copy(records->out + records->progress->written_bytes, at, end - at);
    records->progress->written_bytes += end - at;
}

static void write_newline(struct records *records) {
    records->out[records->progress->written_bytes++] = '\n';
    records->progress->is_rewritten = true;
}

static void write_record(struct records *records, const u8 *at, const u8 *end) {
    if (line_end(at, end) == end) {
        write(records, at, end);
        return;
    }
    records->progress->is_rewritten = true;
    while ((at = past_space(at)) < end) {
        const u8 *behind = *at == '"' ? past_text(at) : at + 1;
        write(records, at, behind);
        at = behind;
    }
}

/* The three steps return the position from which to go on, or NULL to stop before `at`. */

static const u8 *step_in_line(struct records *records, const u8 *at, const u8 *end) {
    const u8 *behind = line_end(at, end);
    if (behind < end) {
        behind++;
        records->place = AT_LINE_START;
    }
    write(records, at, behind);
    return behind;
}

static const u8 *step_in_array(struct records *records, const u8 *at, const u8 *end) {
    if (*at == ',' || past_space(at) > at)
        return at + 1;
    u32 depth = records->place - IN_ARRAY;
    const u8 *behind = *at != ']' ? past_value(at, end)
                       : depth    ? past_other_fields(records, at + 1, end, &depth)
                                  : at + 1;
    if (!is_read(behind, end)) {
        records->progress->is_invalid = !behind;
        return NULL;
    }
    if (*at == ']') {
        records->place = depth ? IN_ARRAY + depth : AT_LINE_START;
        return past_space(behind);
    }
    write_record(records, at, behind);
    write_newline(records);
    return behind;
}

static const u8 *step_at_line_start(struct records *records, const u8 *at, const u8 *end) {
    const u8 *first = past_blanks(at), *behind = first == end ? end + 1 : NULL;
    u32 depth = 0;
    if (*first == '[' && records->splits_arrays) {
        const u8 *item = past_space(first + 1);
        behind = item == end ? end + 1 : *item == '{' || *item == ']' ? first + 1 : NULL;
    } else if (*first == '{' && records->key_size) {
        behind = past_other_fields(records, first, end, &depth);
        behind = depth ? behind : NULL;
    }
    if (is_read(behind, end)) {
        records->place = IN_ARRAY + depth;
        return behind;
    }
    if (!behind && *first == '{')
        behind = past_value(first, end);
    const u8 *following = is_read(behind, end) ? past_blanks(behind) : behind;
    if (is_read(following, end) && *following == ',')
        following = past_blanks(following + 1);
    if (following && following >= end && !records->is_final)
        return NULL;
    records->place = IN_LINE;
    if (!is_read(behind, end))
        return at;
    write(records, at, first);
    write_record(records, first, behind);
    if (*following != '{')
        return behind;
    records->place = AT_LINE_START;
    write_newline(records);
    return following;
}

KERNEL(split_json_records, struct records)(struct records *records) {
    const u8 *at = records->text, *end = at + records->size;
    *records->progress = (struct progress){0};
    while (at < end) {
        const u8 *behind = records->place == AT_LINE_START ? step_at_line_start(records, at, end)
                           : records->place == IN_LINE     ? step_in_line(records, at, end)
                                                           : step_in_array(records, at, end);
        if (!behind)
            break;
        at = behind;
    }
    records->progress->place = records->place;
    records->progress->read_bytes = at - records->text;
}
