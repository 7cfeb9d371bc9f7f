/* Read Thrift's compact protocol, which Parquet uses for its footer and page headers. */
#ifndef THRIFT_H
#define THRIFT_H

#include "bytes.h"

enum { DEPTH_MAX = 16, VARINT_BITS_MAX = 70, LONG_LIST = 15, DOUBLE_BYTES = 8, LENGTH_BYTES = 4 };
enum type { STOP, YES, NO, BYTE, I16, I32, I64, DOUBLE, BINARY, LIST, SET, MAP, STRUCT };

/* After an error `at` is beyond `end`, and nothing more is read. */
struct cursor { const u8 *start, *at, *end; };

struct field { u32 id; enum type type; };

static inline bool has_failed(const struct cursor *in) { return in->at > in->end; }

static inline void fail(struct cursor *in) { in->at = in->end + 1; }

static inline u32 position(const struct cursor *in) { return in->at - in->start; }

static inline u8 byte(struct cursor *in) {
    if (in->at < in->end)
        return *in->at++;
    fail(in);
    return STOP;
}

static inline u64 varint(struct cursor *in) {
    u64 number = 0;
    for (u32 shift = 0; shift < VARINT_BITS_MAX; shift += 7) {
        u8 next = byte(in);
        number |= (u64)(next & 0x7f) << shift;
        if (next < 0x80)
            return number;
    }
    fail(in);
    return 0;
}

/* Consume and return the next `size` bytes. */
static inline struct cursor part(struct cursor *in, u64 size) {
    const u8 *start = in->at;
    if (has_failed(in) || size > (u32)(in->end - in->at)) {
        fail(in);
        return *in;
    }
    in->at += size;
    return (struct cursor){start, start, in->at};
}

/* Consume and return bytes that follow their length, as a PLAIN string does in a page. */
static inline struct cursor sized(struct cursor *in) {
    u32 size;
    __builtin_memcpy(&size, part(in, LENGTH_BYTES).at, LENGTH_BYTES);
    return part(in, size);
}

/* Read an integer that is not negative. */
static inline u64 natural(struct cursor *in) {
    u64 zigzag = varint(in);
    if (zigzag & 1)
        fail(in);
    return zigzag >> 1;
}

static inline bool next_field(struct cursor *in, struct field *field) {
    u8 header = byte(in);
    field->type = header & 15;
    if (field->type != STOP)
        field->id = header >> 4 ? field->id + (header >> 4) : natural(in);
    return field->type != STOP;
}

/* Read the header of a list; return its length. */
static inline u64 list(struct cursor *in, enum type *type) {
    u8 header = byte(in);
    *type = header & 15;
    return header >> 4 == LONG_LIST ? varint(in) : header >> 4;
}

static void skip_nested(struct cursor *in, enum type type, u32 depth);

static inline void skip(struct cursor *in, enum type type, u32 depth) {
    if (type >= I16 && type <= I64)
        varint(in);
    else if (type == BINARY || type == BYTE || type == DOUBLE)
        part(in, type == BINARY ? varint(in) : type == BYTE ? 1 : DOUBLE_BYTES);
    else if (type != YES && type != NO)
        skip_nested(in, type, depth + 1);
}

static void skip_nested(struct cursor *in, enum type type, u32 depth) {
    if (depth > DEPTH_MAX || (type != STRUCT && type != LIST)) {
        fail(in); /* Parquet has no sets and maps */
    } else if (type == STRUCT) {
        for (struct field field = {0}; next_field(in, &field);)
            skip(in, field.type, depth);
    } else {
        for (u64 left = list(in, &type); left && !has_failed(in); left--)
            skip(in, type == YES || type == NO ? BYTE : type, depth);
    }
}

#endif
