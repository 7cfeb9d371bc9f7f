/* Find the columns and column chunks in a Parquet footer (chunks/pack/parquet_footer.py).
 *
 * A footer is the structure FileMetaData in Thrift's compact protocol. */
#include "thrift.h"

/* Field ids of FileMetaData, SchemaElement, RowGroup, ColumnChunk and ColumnMetaData. */
enum { FILE_SCHEMA = 2, FILE_ROW_GROUPS = 4 };
enum { ELEMENT_CHILDREN = 5 };
enum { GROUP_COLUMNS = 1, GROUP_ROWS = 3 };
enum { CHUNK_METADATA = 3 };
enum { PLAIN_BYTES = 6, COMPRESSED_BYTES = 7, DATA_OFFSET = 9, DICTIONARY_OFFSET = 11 };

/* A top-level column: the byte range of its schema elements, and its element and leaf counts. */
struct column { u32 start, end, elements, leaves; };

/* A column chunk. `offset` and `length` locate its data in the file. `start` and `end` locate its
 * footer entry, up to and including COMPRESSED_BYTES. `plain_bytes` is its uncompressed size. */
struct chunk { i64 offset, length, start, end, plain_bytes; };

struct footer {
    const u8 *text;
    u32 size, room; /* room: the capacity of each of the next three arrays */
    struct column *columns;
    struct chunk *chunks;
    i64 *rows; /* the row count of each row group */
    struct found { u32 is_valid, columns, chunks, groups, groups_start, groups_end; } *found;
};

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

/* Record the top-level columns of the schema, whose elements list a tree in preorder. */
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
        if (field.id == PLAIN_BYTES) {
            chunk->plain_bytes = natural(in);
        } else if (field.id == COMPRESSED_BYTES) {
            chunk->length = natural(in);
            chunk->end = position(in);
        } else if (field.id == DATA_OFFSET || field.id == DICTIONARY_OFFSET) {
            i64 offset = natural(in); /* a dictionary page is listed later but stored first */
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
