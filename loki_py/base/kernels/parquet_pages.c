/* List the pages of Parquet column chunks, and decode strings (chunks/pack/pages.py). */
#include "thrift.h"

/* Field ids of PageHeader, and of its DataPageHeader (version 1) or DictionaryPageHeader. */
enum { PAGE_BYTES = 2, PAGE_COMPRESSED_BYTES = 3, PAGE_DATA = 5, PAGE_DICTIONARY = 7 };
enum { HEADER_VALUES = 1, HEADER_ENCODING = 2 };
enum { WIDTH_MAX = 32 };

/* A page's encoding. DICTIONARY is our own mark for the page that CODES refer to. */
enum kind { PLAIN = 0, CODES = 8, DICTIONARY = 256, UNKNOWN };

struct page { u32 kind, chunk, values, size; };

struct frames {
    const u8 *data; /* the column chunks, one after another */
    u32 chunks;
    const i64 *lengths;
    u32 room; /* the capacity of `pages` */
    struct page *pages;
    u8 *frames;
    struct found { u32 is_valid, pages, frames_bytes; } *found;
};

static void values_header(struct cursor *in, struct page *page, enum kind mark) {
    for (struct field field = {0}; next_field(in, &field);)
        if (field.id == HEADER_VALUES)
            page->values = natural(in);
        else if (field.id == HEADER_ENCODING)
            page->kind = natural(in) | mark;
        else
            skip(in, field.type, 0);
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
            values_header(in, page, field.id == PAGE_DATA ? PLAIN : DICTIONARY);
        else
            skip(in, field.type, 0);
    return part(in, size);
}

/* List the pages, and join their zstd frames. */
KERNEL(page_frames, struct frames)(struct frames *given) {
    struct found *found = given->found;
    *found = (struct found){0};
    const u8 *at = given->data;
    for (u32 chunk = 0; chunk < given->chunks; at += given->lengths[chunk++]) {
        for (struct cursor in = {at, at, at + given->lengths[chunk]}; in.at < in.end;) {
            struct page page = {.kind = UNKNOWN, .chunk = chunk};
            struct cursor frame = next_page(&in, &page);
            bool is_known = page.kind == PLAIN || page.kind == CODES || page.kind == DICTIONARY;
            if (has_failed(&in) || !is_known || found->pages == given->room)
                return;
            given->pages[found->pages++] = page;
            __builtin_memcpy(given->frames + found->frames_bytes, frame.at, frame.end - frame.at);
            found->frames_bytes += frame.end - frame.at;
        }
    }
    found->is_valid = true;
}

/* Decompressed pages of nullable strings. Chunk n belongs to column n % `columns`. */
struct strings {
    const u8 *data;
    const struct page *page;
    u32 pages, columns;
    u32 *next;   /* for each column, where its next row is in `number` */
    u32 *number; /* for each row, the number of its string; -1 for null */
    u32 *code;   /* scratch, for the rows of one page */
    i64 *offset;
    u8 *text;
    struct { u32 is_valid, strings; } *found;
};

/* Read numbers of `width` bits, in runs that are either packed or repeat one number. */
static bool runs(struct cursor in, u32 width, u32 *to, u32 *end) {
    while (to < end) {
        u32 header = varint(&in), is_packed = header & 1, run = header >> 1;
        const u8 *from = part(&in, is_packed ? (u64)run * width : (width + 7) / 8).at;
        if (has_failed(&in) || width > WIDTH_MAX)
            return false;
        u32 left = least(is_packed ? 8 * run : run, end - to);
        for (u64 bit = 0, bits; left--; bit += is_packed * width) {
            __builtin_memcpy(&bits, from + bit / 8, sizeof bits);
            *to++ = bits >> bit % 8 & ((1ull << width) - 1);
        }
    }
    return true;
}

/* Join the strings of all pages into one list, and give each row's number in it.
 * A data page begins with its levels: 1 for a row that has a value, and 0 for null. */
KERNEL(page_strings, struct strings)(struct strings *given) {
    struct strings s = *given;
    u32 strings = 0, first = 0, limit = 0; /* the latest dictionary page has [first, limit) */
    s.found->is_valid = s.offset[0] = 0;
    for (; s.pages--; s.data += s.page++->size) {
        struct cursor in = {s.data, s.data, s.data + s.page->size};
        u32 kind = s.page->kind, present = s.page->values, own = strings;
        u32 *next = s.next + s.page->chunk % s.columns, *row = s.number + *next;
        u32 *end = s.number + (*next += kind == DICTIONARY ? 0 : present);
        if (kind != DICTIONARY && !runs(sized(&in), 1, row, end))
            return;
        for (u32 *level = row; level < end; level++)
            present -= !*level;
        u32 width = kind == CODES ? byte(&in) : 0;
        if (kind == CODES && !runs(in, width, s.code, s.code + present))
            return;
        for (; kind != CODES && present--; strings++) {
            struct cursor value = sized(&in);
            if (has_failed(&in))
                return;
            u8 *to = copy(s.text + s.offset[strings], value.at, value.end - value.at);
            s.offset[strings + 1] = to - s.text;
        }
        if (kind == DICTIONARY)
            first = own, limit = strings;
        for (const u32 *code = s.code; row < end; row++) {
            if (*row && kind == CODES && *code >= limit - first)
                return;
            *row = !*row ? ~0u : kind == CODES ? first + *code++ : own++;
        }
    }
    s.found->is_valid = true, s.found->strings = strings;
}
