/* List the pages of Parquet column chunks (chunks/pack/page_search.py). */
#include "thrift.h"

/* Field ids of PageHeader, and of the DataPageHeader (version 1) nested in PageHeader. */
enum { PAGE_BYTES = 2, PAGE_COMPRESSED_BYTES = 3, PAGE_DATA = 5 };
enum { HEADER_VALUES = 1, HEADER_ENCODING = 2 };
enum { PLAIN = 0 };

struct page {
    u32 is_plain, chunk, values, size;
};

struct frames {
    const u8 *data; /* the column chunks, one after another */
    u32 chunks;
    const i64 *lengths;
    u32 room; /* the capacity of `pages` */
    struct page *pages;
    u8 *frames;
    struct found { u32 is_valid, pages, frames_bytes; } *found;
};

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

static void values_header(struct cursor *in, struct page *page) {
    for (struct field field = {0}; next_field(in, &field);) {
        if (field.id == HEADER_VALUES) {
            page->values = natural(in);
        } else if (field.id == HEADER_ENCODING) {
            page->is_plain = natural(in) == PLAIN;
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
        else if (field.id == PAGE_DATA)
            values_header(in, page);
        else
            skip(in, field.type, 0);
    return part(in, size);
}

/* List the pages, and join their zstd frames. Only PLAIN-encoded data pages are accepted. */
KERNEL(page_frames, struct frames)(struct frames *given) {
    struct found *found = given->found;
    *found = (struct found){0};
    const u8 *at = given->data;
    for (u32 chunk = 0; chunk < given->chunks; at += given->lengths[chunk++]) {
        for (struct cursor in = {at, at, at + given->lengths[chunk]}; in.at < in.end;) {
            struct page page = {.chunk = chunk};
            struct cursor frame = next_page(&in, &page);
            if (has_failed(&in) || !page.is_plain || found->pages == given->room)
                return;
            given->pages[found->pages++] = page;
            __builtin_memcpy(given->frames + found->frames_bytes, frame.at, frame.end - frame.at);
            found->frames_bytes += frame.end - frame.at;
        }
    }
    found->is_valid = true;
}
