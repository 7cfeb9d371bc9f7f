/* Decode an OTLP request for logs in protobuf into columns (wire/otlp/proto.py).
 *
 *     request := 1:group*             group := 1:resource 2:scope_logs*
 *     scope_logs := 1:scope 2:record*
 *
 * Unknown fields are skipped. If a field occurs twice, the last one wins. Items beyond
 * the capacity (`room`) are only counted; the caller then retries with larger buffers. */
#include "proto.h"

/* The fields of a LogRecord, and their wire types. */
enum {
    TIME = 1, SEVERITY, SEVERITY_TEXT, BODY = 5, ATTRIBUTE, DROPPED, FLAGS, TRACE_ID, SPAN_ID,
    OBSERVED_TIME, EVENT_NAME, FIELDS_END, UNUSED = 4,
};
static const u8 WIRE_TYPES[FIELDS_END] = {
    [TIME] = FIXED64, [SEVERITY] = VARINT, [SEVERITY_TEXT] = BYTES, [BODY] = BYTES,
    [ATTRIBUTE] = BYTES, [DROPPED] = VARINT, [FLAGS] = FIXED32, [TRACE_ID] = BYTES,
    [SPAN_ID] = BYTES, [OBSERVED_TIME] = FIXED64, [EVENT_NAME] = BYTES,
};
enum { TRACE_ID_BYTES = 16, SPAN_ID_BYTES = 8, STRINGS_PER_ROW = 4 };

struct range { u32 start, end; }; /* byte offsets in `body` */

/* An AnyValue that is not a string, an integer or a bool. Its text is left empty. */
struct other {
    u32 position;
    struct range message;
};

struct items { u32 resources, scopes, rows, pairs; };

struct otlp {
    const u8 *body;
    const u32 *body_end; /* `body` holds several concatenated requests */
    u32 bodies, record_fields_max;
    struct items room, *count_after; /* `count_after`: the totals after each request */
    struct {
        enum outcome outcome;
        u32 tag, wire_type; /* after an error in a record: the field and its expected type */
        u32 other_bodies, other_values;
        struct items count;
    } *state;
    struct range *resource;
    struct scope { struct range message; u32 resource, rows; } *scope;
    struct numbers { i64 time, observed_time, severity, dropped, flags; } *numbers;
    i64 *pair_row;
    struct other *other_body, *other_value;
    struct texts line;
    struct texts strings; /* four per row: severity text, trace id, span id, event name */
    struct texts name, value;
};

static inline struct range range_of(const struct otlp *otlp, struct span span) {
    if (!span.at)
        return (struct range){0};
    return (struct range){span.at - otlp->body, span.end - otlp->body};
}

static u8 *write_decimal(u8 *to, i64 number) {
    if (number < 0)
        *to++ = '-';
    u64 rest = number < 0 ? -(u64)number : (u64)number;
    u8 *end = to + 1;
    for (u64 higher = rest / 10; higher; higher /= 10)
        end++;
    for (u8 *digit = end; digit > to; rest /= 10)
        *--digit = '0' + rest % 10;
    return end;
}

/* An all-zero id counts as unset. */
static u8 *write_id(u8 *to, struct span id) {
    u8 *end = to, bits = 0;
    for (; id.at < id.end; bits |= *id.at++) {
        *end++ = "0123456789abcdef"[*id.at >> 4];
        *end++ = "0123456789abcdef"[*id.at & 15];
    }
    return bits ? end : to;
}

/* Append an AnyValue as text; return false for types that the caller must convert itself. */
static inline bool
add_value(struct otlp *otlp, struct texts *texts, u32 position, struct span value) {
    static const u8 BOOLS[2][STEP] = {"false", "true"};
    struct field last = {0};
    for (struct field field; next_field(&otlp->state->outcome, &value, &field);)
        switch (field.tag) {
        case TAG(1, BYTES): case TAG(2, VARINT): case TAG(3, VARINT): case TAG(4, FIXED64):
        case TAG(5, BYTES): case TAG(6, BYTES): case TAG(7, BYTES):
            last = field;
        }
    u8 *end = texts->to;
    if (last.tag == TAG(1, BYTES))
        end = copy_to(texts, last.bytes);
    else if (last.tag == TAG(2, VARINT))
        end = copy(end, BOOLS[last.number != 0], last.number ? 4 : 5);
    else if (last.tag == TAG(3, VARINT))
        end = write_decimal(end, last.number);
    add_text(texts, position, end);
    return last.tag < TAG(4, FIXED64);
}

static void read_attribute(struct otlp *otlp, struct span attribute) {
    struct span name = {0}, value = {0};
    for (struct field field; next_field(&otlp->state->outcome, &attribute, &field);)
        if (field.tag == TAG(1, BYTES))
            name = field.bytes;
        else if (field.tag == TAG(2, BYTES))
            value = field.bytes;
    u32 pair = otlp->state->count.pairs++;
    if (pair >= otlp->room.pairs)
        return;
    otlp->pair_row[pair] = otlp->state->count.rows;
    add_text(&otlp->name, pair, copy_to(&otlp->name, name));
    if (!add_value(otlp, &otlp->value, pair, value))
        otlp->other_value[otlp->state->other_values++] =
            (struct other){pair, range_of(otlp, value)};
}

/* The number in a field, 0 if it is not set. Timestamps are clamped to INT64_MAX. */
static inline i64 number_of(const struct field *field) {
    u64 number = field->number;
    if ((field->tag & 7) == VARINT)
        return number;
    __builtin_memcpy(&number, field->bytes.at, sizeof number);
    if ((field->tag & 7) == FIXED32)
        return (u32)number;
    return number > INT64_MAX ? INT64_MAX : number;
}

static void add_record(struct otlp *otlp, const struct field field[FIELDS_END]) {
    u32 row = otlp->state->count.rows++, string = STRINGS_PER_ROW * row;
    if (row >= otlp->room.rows)
        return;
    otlp->numbers[row] = (struct numbers){
        number_of(field + TIME), number_of(field + OBSERVED_TIME), number_of(field + SEVERITY),
        number_of(field + DROPPED), number_of(field + FLAGS)};
    struct span body = field[BODY].bytes;
    if (!add_value(otlp, &otlp->line, row, body))
        otlp->other_body[otlp->state->other_bodies++] = (struct other){row, range_of(otlp, body)};
    struct texts *strings = &otlp->strings;
    add_text(strings, string++, copy_to(strings, field[SEVERITY_TEXT].bytes));
    add_text(strings, string++, write_id(strings->to, field[TRACE_ID].bytes));
    add_text(strings, string++, write_id(strings->to, field[SPAN_ID].bytes));
    add_text(strings, string++, copy_to(strings, field[EVENT_NAME].bytes));
}

/* Validate a known field of a log record. This catches trace and metric requests, which have the
 * same outer structure as log requests. */
static inline enum outcome checked(const struct field *field) {
    u32 number = field->tag >> 3, size = field->bytes.end - field->bytes.at;
    if ((field->tag & 7) != WIRE_TYPES[number])
        return WRONG_WIRE_TYPE;
    bool is_id = number == TRACE_ID || number == SPAN_ID;
    bool has_id_size = size == (number == TRACE_ID ? TRACE_ID_BYTES : SPAN_ID_BYTES);
    return is_id && size && !has_id_size ? WRONG_ID_SIZE : DECODED;
}

static void read_record(struct otlp *otlp, struct span record) {
    enum outcome *outcome = &otlp->state->outcome;
    struct field known[FIELDS_END];
    for (u32 number = 0; number < FIELDS_END; number++)
        known[number] = (struct field){0};
    bool is_known = record.at == record.end;
    u32 count = 0;
    for (struct field field; next_field(outcome, &record, &field);) {
        u64 number = field.tag >> 3;
        if (++count > otlp->record_fields_max) {
            *outcome = TOO_MANY_FIELDS;
        } else if (number < FIELDS_END && number != UNUSED) {
            is_known = true;
            known[number] = field;
            if ((*outcome = checked(&field)) != DECODED) {
                otlp->state->tag = field.tag;
                otlp->state->wire_type = WIRE_TYPES[number];
            } else if (number == ATTRIBUTE) {
                read_attribute(otlp, field.bytes);
            }
        }
    }
    if (*outcome == DECODED && !is_known)
        *outcome = NOT_A_RECORD;
    if (*outcome == DECODED)
        add_record(otlp, known);
}

static void read_scope_logs(struct otlp *otlp, struct span logs) {
    struct items *count = &otlp->state->count;
    struct span scope = {0};
    u32 first_row = count->rows;
    for (struct field field; next_field(&otlp->state->outcome, &logs, &field);)
        if (field.tag == TAG(1, BYTES))
            scope = field.bytes;
        else if (field.tag == TAG(2, BYTES))
            read_record(otlp, field.bytes);
    if (count->scopes < otlp->room.scopes)
        otlp->scope[count->scopes] =
            (struct scope){range_of(otlp, scope), count->resources, count->rows - first_row};
    count->scopes++;
}

static void read_group(struct otlp *otlp, struct span group) {
    struct items *count = &otlp->state->count;
    struct span resource = {0};
    for (struct field field; next_field(&otlp->state->outcome, &group, &field);)
        if (field.tag == TAG(1, BYTES))
            resource = field.bytes;
        else if (field.tag == TAG(2, BYTES))
            read_scope_logs(otlp, field.bytes);
    if (count->resources < otlp->room.resources)
        otlp->resource[count->resources] = range_of(otlp, resource);
    count->resources++;
}

KERNEL(decode_otlp, struct otlp)(struct otlp *otlp) {
    __builtin_memset(otlp->state, 0, sizeof *otlp->state);
    *otlp->line.offset = *otlp->strings.offset = *otlp->name.offset = *otlp->value.offset = 0;
    for (u32 i = 0, start = 0; i < otlp->bodies; start = otlp->body_end[i++]) {
        struct span request = {otlp->body + start, otlp->body + otlp->body_end[i]};
        for (struct field field; next_field(&otlp->state->outcome, &request, &field);)
            if (field.tag == TAG(1, BYTES))
                read_group(otlp, field.bytes);
        otlp->count_after[i] = otlp->state->count;
    }
}
