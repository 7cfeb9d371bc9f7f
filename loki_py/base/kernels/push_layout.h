/* Arrange the metadata pairs of decoded pushes as columns (wire/push/columns.py).
 *
 * All columns form one Arrow string array, in which cell `column * rows + row` has a row's value.
 * Columns are ordered by the first use of their names. If a row has a name twice, the last value
 * wins. */
#ifndef PUSH_LAYOUT_H
#define PUSH_LAYOUT_H

#include "push.h"

enum { COLUMNS_MAX = 100 }; /* METADATA_COLUMNS_MAX */

struct layout {
    u32 cells_max; /* the room in `offset` and `validity` */
    struct summary { u32 is_done, columns, has_empty, is_ascii; } *summary;
    u32 *first_pair; /* for each column, a pair that has its name */
    u32 *pair_column;
    i64 *row_bytes; /* the size of each row's names and values */
    u8 *validity;
    i64 *offset;
    u8 *text;
};

struct decoding {
    struct push push;
    struct layout layout;
};

static inline struct span text_at(const u8 *text, const i64 *offset, u32 number) {
    return (struct span){text + offset[number], text + offset[number + 1]};
}

static inline bool are_equal(struct span a, struct span b) {
    if (a.end - a.at != b.end - b.at)
        return false;
    while (a.at < a.end && *a.at == *b.at)
        a.at++, b.at++;
    return a.at == a.end;
}

/* Give each pair the column of its name; return false if there are too many names. */
static inline bool number_names(const struct push *push, const u8 *names, struct layout *layout) {
    u32 columns = 0, column = 0;
    for (u32 pair = 0; pair < push->count->pairs; pair++) {
        struct span name = text_at(names, push->name.offset, pair);
        u32 tried = 0;
        for (; tried < columns; tried++) { /* rows tend to have their names in the same order */
            column = column + 1 < columns ? column + 1 : 0;
            if (are_equal(name, text_at(names, push->name.offset, layout->first_pair[column])))
                break;
        }
        if (tried == columns) {
            if (columns == COLUMNS_MAX)
                return false;
            layout->first_pair[column = columns++] = pair;
        }
        layout->pair_column[pair] = column;
    }
    layout->summary->columns = columns;
    return true;
}

static inline void lay_out(const struct push *push, const u8 *names, const u8 *values,
                           struct layout *layout) {
    u32 rows = push->count->rows, pairs = push->count->pairs;
    if (!number_names(push, names, layout) || (u64)layout->summary->columns * rows > layout->cells_max)
        return;
    u32 cells = layout->summary->columns * rows;
    /* Until a cell is written, the place of its end has its pair, or -1. */
    i64 *end = layout->offset + 1;
    __builtin_memset(end, 0xFF, cells * sizeof *end);
    __builtin_memset(layout->validity, 0, cells / 8 + 1);
    __builtin_memset(layout->row_bytes, 0, rows * sizeof *layout->row_bytes);
    for (u32 pair = 0; pair < pairs; pair++)
        end[layout->pair_column[pair] * rows + push->pair_row[pair]] = pair;
    u8 *to = layout->text, high_bits = 0;
    layout->offset[0] = 0;
    for (u32 cell = 0; cell < cells; cell++) {
        if (end[cell] >= 0) {
            struct span name = text_at(names, push->name.offset, end[cell]);
            struct span value = text_at(values, push->value.offset, end[cell]);
            layout->validity[cell / 8] |= 1 << cell % 8;
            layout->row_bytes[cell % rows] += (name.end - name.at) + (value.end - value.at);
            layout->summary->has_empty |= value.at == value.end;
            to = copy(to, value.at, value.end - value.at);
        }
        end[cell] = to - layout->text;
    }
    for (const u8 *at = layout->text; at < to; at++)
        high_bits |= *at;
    layout->summary->is_ascii = high_bits < 0x80;
    layout->summary->is_done = true;
}

static inline void decode(struct decoding *decoding, void read(struct push *, struct span)) {
    struct push *push = &decoding->push;
    const u8 *names = push->name.to, *values = push->value.to;
    read_bodies(push, read);
    *decoding->layout.summary = (struct summary){0};
    bool fits = push->count->rows <= push->room.rows && push->count->pairs <= push->room.pairs;
    if (*push->outcome == DECODED && fits && decoding->layout.cells_max)
        lay_out(push, names, values, &decoding->layout);
}

#endif
