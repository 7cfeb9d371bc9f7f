/* Decode the protobuf body of a push into columns; wire/push/proto.py has its grammar.
 *
 * Unknown fields are skipped. If a field occurs twice, the last one wins. */
#include "proto.h"
#include "push_layout.h"

static const i64 NS_PER_S = 1000000000, SECONDS_MAX = INT64_MAX / 1000000000 - 1;

static void read_pair(struct push *push, struct span pair) {
    struct span name = {0}, value = {0};
    for (struct field field; next_field(push->outcome, &pair, &field);)
        if (field.tag == TAG(1, BYTES))
            name = field.bytes;
        else if (field.tag == TAG(2, BYTES))
            value = field.bytes;
    add_pair(push, copy_to(&push->name, name), copy_to(&push->value, value));
}

static void read_time(struct push *push, struct span time, i64 *seconds, int32_t *nanos) {
    for (struct field field; next_field(push->outcome, &time, &field);)
        if (field.tag == TAG(1, VARINT))
            *seconds = field.number;
        else if (field.tag == TAG(2, VARINT))
            *nanos = field.number;
}

static void read_entry(struct push *push, struct span entry) {
    struct span line = {0};
    i64 seconds = 0;
    int32_t nanos = 0;
    for (struct field field; next_field(push->outcome, &entry, &field);)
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
    for (struct field field; next_field(push->outcome, &stream, &field);)
        if (field.tag == TAG(1, BYTES))
            labels = field.bytes;
        else if (field.tag == TAG(2, BYTES))
            read_entry(push, field.bytes);
    add_stream(push, labels, first_row);
}

static void read_request(struct push *push, struct span request) {
    for (struct field field; next_field(push->outcome, &request, &field);)
        if (field.tag == TAG(1, BYTES))
            read_stream(push, field.bytes);
}

KERNEL(decode_proto, struct decoding)(struct decoding *decoding) { decode(decoding, read_request); }
