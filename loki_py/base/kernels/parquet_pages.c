/* Take some rows out of Parquet's pages of texts (chunks/pack/parquet_pages.py).
 *
 * Data pages are of version 1: the definition levels if the column is nullable, then the
 * values that are not null, as texts or as codes of the chunk's dictionary. */
#include "thrift.h"

/* Field ids of PageHeader, and of the headers of data and dictionary pages in it. */
enum { PAGE_BYTES = 2, PAGE_COMPRESSED_BYTES = 3, PAGE_DATA = 5, PAGE_DICTIONARY = 7 };
enum { HEADER_VALUES = 1, HEADER_ENCODING = 2 };
enum { PLAIN = 0, PLAIN_DICTIONARY = 2, RLE_DICTIONARY = 8 };
enum { LENGTH_BYTES = 4, WIDTH_MAX = 32 };

struct page {
    enum kind { UNKNOWN, DICTIONARY, TEXTS, CODES } kind;
    u32 chunk, values, size;
};

struct frames {
    const u8 *data; /* the column chunks, one after another */
    u32 chunks;
    const i64 *lengths;
    u32 room; /* of `pages` */
    struct page *pages;
    u8 *frames;
    struct found { u32 is_valid, pages, frames_bytes; } *found;
};

/* Return the next so many bytes. */
static inline struct cursor part(struct cursor *in, u64 size) {
    const u8 *start = in->at;
    if (has_failed(in) || size > (u32)(in->end - in->at)) {
        fail(in);
        return *in;
    }
    in->at += size;
    return (struct cursor){start, start, in->at};
}

static void values_header(struct cursor *in, struct page *page, bool is_dictionary) {
    for (struct field field = {0}; next_field(in, &field);) {
        if (field.id == HEADER_VALUES) {
            page->values = natural(in);
        } else if (field.id == HEADER_ENCODING) {
            u64 encoding = natural(in);
            if (encoding == PLAIN)
                page->kind = is_dictionary ? DICTIONARY : TEXTS;
            else if (encoding == PLAIN_DICTIONARY || encoding == RLE_DICTIONARY)
                page->kind = is_dictionary ? DICTIONARY : CODES;
        } else {
            skip(in, field.type, 0);
        }
    }
}

/* Read a page; return its compressed bytes. */
static struct cursor next_page(struct cursor *in, struct page *page) {
    u64 size = 0;
    for (struct field field = {0}; next_field(in, &field);)
        if (field.id == PAGE_BYTES)
            page->size = natural(in);
        else if (field.id == PAGE_COMPRESSED_BYTES)
            size = natural(in);
        else if (field.id == PAGE_DATA || field.id == PAGE_DICTIONARY)
            values_header(in, page, field.id == PAGE_DICTIONARY);
        else
            skip(in, field.type, 0);
    return part(in, size);
}

/* List the pages, and join their frames so that one call decompresses them all. */
KERNEL(page_frames, struct frames)(struct frames *given) {
    struct found *found = given->found;
    *found = (struct found){0};
    const u8 *at = given->data;
    for (u32 chunk = 0; chunk < given->chunks; at += given->lengths[chunk++]) {
        for (struct cursor in = {at, at, at + given->lengths[chunk]}; in.at < in.end;) {
            struct page page = {.chunk = chunk};
            struct cursor frame = next_page(&in, &page);
            if (has_failed(&in) || page.kind == UNKNOWN || found->pages == given->room)
                return;
            given->pages[found->pages++] = page;
            __builtin_memcpy(given->frames + found->frames_bytes, frame.at, frame.end - frame.at);
            found->frames_bytes += frame.end - frame.at;
        }
    }
    found->is_valid = true;
}

/* Numbers of `width` bits, in runs that repeat one or have them packed. */
struct runs {
    struct cursor in;
    u32 width, left, repeated;
    const u8 *packed; /* NULL if the run repeats */
    u64 bit;
};

static bool next_run(struct runs *runs) {
    u32 header = varint(&runs->in), count = header >> 1;
    if (header & 1) {
        runs->packed = part(&runs->in, (u64)count * runs->width).at;
        runs->bit = 0;
        count *= 8;
    } else {
        runs->packed = NULL;
        runs->repeated = 0;
        for (u32 shift = 0; shift < runs->width; shift += 8)
            runs->repeated |= (u32)byte(&runs->in) << shift;
    }
    if (!count)
        fail(&runs->in);
    runs->left = has_failed(&runs->in) ? 0 : count;
    return runs->left;
}

/* Read up to 32 bits of a packed run. */
static inline u32 next_bits(struct runs *runs, u32 count) {
    u64 word;
    __builtin_memcpy(&word, runs->packed + runs->bit / 8, sizeof word);
    word >>= runs->bit % 8;
    runs->bit += count;
    return word & (((u64)1 << count) - 1);
}

static inline u32 next_number(struct runs *runs) {
    if (!runs->left && !next_run(runs))
        return 0;
    runs->left--;
    return runs->packed ? next_bits(runs, runs->width) : runs->repeated;
}

static inline void skip_numbers(struct runs *runs, u32 count) {
    for (u32 some; count && (runs->left || next_run(runs)); count -= some) {
        runs->left -= some = least(count, runs->left);
        runs->bit += (u64)some * runs->width;
    }
}

/* Skip so many levels of one bit; return how many of their values are not null. */
static inline u32 skip_levels(struct runs *runs, u32 count) {
    u32 ones = 0;
    for (u32 some; count && (runs->left || next_run(runs)); count -= some) {
        some = least(count, runs->packed ? least(runs->left, WIDTH_MAX) : runs->left);
        ones += runs->packed ? (u32)__builtin_popcount(next_bits(runs, some))
                             : some * (runs->repeated != 0);
        runs->left -= some;
    }
    return ones;
}

/* Read bytes that follow their length. */
static inline struct cursor sized(struct cursor *in) {
    u32 size;
    __builtin_memcpy(&size, part(in, LENGTH_BYTES).at, LENGTH_BYTES);
    return part(in, size);
}

struct texts {
    const u8 *data; /* the pages, decompressed */
    const struct page *pages;
    u32 pages_count, groups, columns;
    const i64 *group_rows;
    const bool *is_nullable; /* by column */
    const i64 *rows;         /* the wanted ones, ascending, counted through the groups */
    u32 rows_count;
    struct span *dictionary; /* room for the largest */
    struct view *views;      /* into `data`, by column and wanted row */
    bool *is_present;        /* the same */
    u32 *is_valid;
};

/* A column chunk that is being read. */
struct chunk {
    u32 column, entries;
    u32 row, wanted; /* the next row, and the next position in `rows` */
};

static inline struct view view_of(struct span text, const u8 *data) {
    struct view view = {.size = text.end - text.at};
    if (view.size > INLINE_BYTES) {
        __builtin_memcpy(&view.prefix, text.at, sizeof view.prefix);
        view.start = text.at - data;
    } else {
        v128_t place = wasm_i8x16_make(-1, -1, -1, -1, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11);
        v128_t bytes = wasm_v128_load(text.at - LENGTH_BYTES); /* with its length */
        wasm_v128_store(&view, bytes & wasm_i8x16_lt(place, all(view.size)));
    }
    return view;
}

static bool dictionary_page(const struct texts *out, struct chunk *chunk, struct cursor in, u32 values) {
    for (chunk->entries = 0; chunk->entries < values && !has_failed(&in);) {
        struct cursor text = sized(&in);
        out->dictionary[chunk->entries++] = (struct span){text.at, text.end};
    }
    return !has_failed(&in);
}

static bool data_page(const struct texts *given, struct chunk *chunk, struct cursor in, struct page page) {
    const struct texts out = *given;
    bool is_nullable = out.is_nullable[chunk->column];
    struct runs levels = {.width = 1}, codes = {0};
    if (is_nullable)
        levels.in = sized(&in);
    if (page.kind == CODES && in.at < in.end) {
        codes.width = byte(&in);
        codes.in = in;
    }
    u32 row = chunk->row, wanted = chunk->wanted, first = chunk->column * out.rows_count;
    chunk->row += page.values;
    if (codes.width > WIDTH_MAX)
        return false;
    for (u32 end = chunk->row; wanted < out.rows_count && out.rows[wanted] < end; wanted++) {
        u32 gap = out.rows[wanted] - row;
        row += gap + 1;
        if (is_nullable)
            gap = skip_levels(&levels, gap);
        bool is_present = !is_nullable || next_number(&levels);
        struct span text = {0};
        if (page.kind == CODES) {
            skip_numbers(&codes, gap);
            u32 code = is_present ? next_number(&codes) : 0;
            if (is_present && code >= chunk->entries)
                return false;
            text = out.dictionary[code];
        } else {
            for (gap += is_present; gap && !has_failed(&in); gap--) {
                struct cursor next = sized(&in);
                text = (struct span){next.at, next.end};
            }
        }
        if (has_failed(&in))
            return false;
        out.views[first + wanted] = is_present ? view_of(text, out.data) : (struct view){0};
        out.is_present[first + wanted] = is_present;
    }
    chunk->wanted = wanted;
    return !has_failed(&levels.in) && !has_failed(&codes.in);
}

KERNEL(page_texts, struct texts)(struct texts *given) {
    const struct page *page = given->pages, *last = page + given->pages_count;
    const u8 *at = given->data;
    struct chunk first = {0}, chunk = {0};
    *given->is_valid = false;
    for (u32 group = 0, number = 0; group < given->groups; group++) {
        for (u32 column = 0; column < given->columns; column++, number++) {
            chunk = (struct chunk){.column = column, .row = first.row, .wanted = first.wanted};
            for (; page < last && page->chunk == number; at += page++->size) {
                struct cursor in = {at, at, at + page->size};
                if (page->kind == DICTIONARY ? !dictionary_page(given, &chunk, in, page->values)
                                             : !data_page(given, &chunk, in, *page))
                    return;
            }
            if (chunk.row - first.row != given->group_rows[group])
                return;
        }
        first = chunk;
    }
    *given->is_valid = chunk.wanted == given->rows_count;
}
