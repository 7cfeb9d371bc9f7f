/* Find the columns and column chunks in a Parquet footer (chunks/parquet_footer.py).
 *
 * A footer is the structure FileMetaData in Thrift's compact protocol. */
#include "bytes.h"

enum { DEPTH_MAX = 16, VARINT_BITS_MAX = 70, LONG_LIST = 15, DOUBLE_BYTES = 8 };
enum type { STOP, YES, NO, BYTE, I16, I32, I64, DOUBLE, BINARY, LIST, SET, MAP, STRUCT };

/* Field ids of FileMetaData, SchemaElement, RowGroup, ColumnChunk and ColumnMetaData. */
enum { FILE_SCHEMA = 2, FILE_ROW_GROUPS = 4 };
enum { ELEMENT_CHILDREN = 5 };
enum { GROUP_COLUMNS = 1, GROUP_ROWS = 3 };
enum { CHUNK_METADATA = 3 };
enum { COMPRESSED_BYTES = 7, DATA_OFFSET = 9, DICTIONARY_OFFSET = 11 };

/* A top-level column: where its schema elements are, and how many it has. */
struct column { u32 start, end, elements, leaves; };

/* A column chunk: its bytes in the file, and its fields up to COMPRESSED_BYTES. */
struct chunk { i64 offset, length, start, end; };

struct footer {
    const u8 *text;
    u32 size, room; /* room: of each of the next three */
    struct column *columns;
    struct chunk *chunks;
    i64 *rows; /* by row group */
    struct found { u32 is_valid, columns, chunks, groups, groups_start, groups_end; } *found;
};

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
    if (type >= I16 && type <= I64) {
        varint(in);
    } else if (type == BINARY || type == BYTE || type == DOUBLE) {
        u64 size = type == BINARY ? varint(in) : type == BYTE ? 1 : DOUBLE_BYTES;
        if (has_failed(in) || size > (u32)(in->end - in->at))
            fail(in);
        else
            in->at += size;
    } else if (type != YES && type != NO) {
        skip_nested(in, type, depth + 1);
    }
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

/* Read a schema element; return how many children it has. */
static u32 element(struct cursor *in) {
    u32 children = 0;
    for (struct field field = {0}; next_field(in, &field);)
        if (field.id == ELEMENT_CHILDREN)
            children = natural(in);
        else
            skip(in, field.type, 0);
    return children;
}

/* The elements are a tree in preorder. */
static void schema(struct cursor *in, const struct footer *out) {
    enum type type;
    u64 left = list(in, &type) - 1;
    element(in);
    while (left && !has_failed(in) && out->found->columns < out->room) {
        struct column column = {.start = position(in)};
        for (u64 open = 1; open && left && !has_failed(in); open--, left--) {
            u32 children = element(in);
            open += children;
            column.elements++;
            column.leaves += !children;
        }
        column.end = position(in);
        out->columns[out->found->columns++] = column;
    }
    if (left)
        fail(in);
}

static void chunk_metadata(struct cursor *in, struct chunk *chunk) {
    for (struct field field = {0}; next_field(in, &field);) {
        if (field.id == COMPRESSED_BYTES) {
            chunk->length = natural(in);
            chunk->end = position(in);
        } else if (field.id == DATA_OFFSET || field.id == DICTIONARY_OFFSET) {
            i64 offset = natural(in); /* a dictionary comes later here, and first there */
            chunk->offset = offset ? offset : chunk->offset;
        } else {
            skip(in, field.type, 0);
        }
    }
}

static void chunks(struct cursor *in, const struct footer *out) {
    enum type type;
    for (u64 left = list(in, &type); left && !has_failed(in); left--) {
        struct chunk chunk = {.start = position(in)};
        for (struct field field = {0}; next_field(in, &field);)
            if (field.id == CHUNK_METADATA)
                chunk_metadata(in, &chunk);
            else
                skip(in, field.type, 0);
        if (!chunk.end || out->found->chunks == out->room)
            fail(in);
        else
            out->chunks[out->found->chunks++] = chunk;
    }
}

static void row_groups(struct cursor *in, const struct footer *out) {
    enum type type;
    out->found->groups_start = position(in);
    for (u64 left = list(in, &type); left && !has_failed(in); left--) {
        i64 rows = 0;
        for (struct field field = {0}; next_field(in, &field);)
            if (field.id == GROUP_COLUMNS)
                chunks(in, out);
            else if (field.id == GROUP_ROWS)
                rows = natural(in);
            else
                skip(in, field.type, 0);
        if (out->found->groups == out->room)
            fail(in);
        else
            out->rows[out->found->groups++] = rows;
    }
    out->found->groups_end = position(in);
}

KERNEL(footer_parts, struct footer)(struct footer *given) {
    struct cursor in = {given->text, given->text, given->text + given->size};
    *given->found = (struct found){0};
    for (struct field field = {0}; next_field(&in, &field);)
        if (field.id == FILE_SCHEMA)
            schema(&in, given);
        else if (field.id == FILE_ROW_GROUPS)
            row_groups(&in, given);
        else
            skip(&in, field.type, 0);
    given->found->is_valid = !has_failed(&in) && given->found->groups_end;
}
