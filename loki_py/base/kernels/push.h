/* The output columns of the push decoders (wire/push/columns.py).
 *
 * Streams, rows and metadata pairs beyond the capacity (`room`) are still counted, but overwrite a
 * single spare slot. The caller then retries with larger buffers. */
#ifndef PUSH_H
#define PUSH_H

#include "bytes.h"

enum outcome {
    DECODED,
    MALFORMED,
    TIME_OUT_OF_RANGE,
    /* OTLP only */
    WRONG_WIRE_TYPE,
    NOT_A_RECORD,
    WRONG_ID_SIZE,
    TOO_MANY_FIELDS,
};

/* Concatenated strings and their offsets. */
struct texts {
    u8 *to;
    i64 *offset;
};

struct counts { u32 streams, rows, pairs; };

struct push {
    const u8 *body;
    const u32 *body_end; /* `body` holds several concatenated bodies */
    u32 bodies, metadata_bytes_max; /* the limit applies per entry, to JSON bodies only */
    struct counts room, *count, *count_after; /* `count_after`: the totals after each body */
    enum outcome *outcome;
    struct stream { u32 labels_start, labels_end, rows; } *stream;
    i64 *time, *pair_row;
    struct texts line, name, value;
};

/* Decode the bodies one by one, and stop at the first that fails. */
static inline void read_bodies(struct push *push, void read(struct push *, struct span)) {
    *push->count = (struct counts){0};
    *push->outcome = DECODED;
    *push->line.offset = *push->name.offset = *push->value.offset = 0;
    struct span body = {.end = push->body};
    for (u32 i = 0; i < push->bodies && *push->outcome == DECODED; i++) {
        body = (struct span){body.end, push->body + push->body_end[i]};
        read(push, body);
        push->count_after[i] = *push->count;
    }
}

static inline u8 *copy_to(struct texts *texts, struct span text) {
    return copy(texts->to, text.at, text.end - text.at);
}

/* Record the string that was written from `texts->to` up to `end`. */
static inline void add_text(struct texts *texts, u32 number, u8 *end) {
    texts->offset[number + 1] = texts->offset[number] + (end - texts->to);
    texts->to = end;
}

/* Add structured metadata to the row that is added next. */
static inline void add_pair(struct push *push, u8 *name_end, u8 *value_end) {
    u32 pair = least(push->count->pairs++, push->room.pairs);
    push->pair_row[pair] = push->count->rows;
    add_text(&push->name, pair, name_end);
    add_text(&push->value, pair, value_end);
}

static inline void add_row(struct push *push, i64 time, u8 *line_end) {
    u32 row = least(push->count->rows++, push->room.rows);
    push->time[row] = time;
    add_text(&push->line, row, line_end);
}

static inline void add_stream(struct push *push, struct span labels, u32 first_row) {
    push->stream[least(push->count->streams++, push->room.streams)] = (struct stream){
        labels.at - push->body, labels.end - push->body, push->count->rows - first_row};
}

#endif
