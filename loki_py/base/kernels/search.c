/* Find the lines that contain any of several strings (logql/stages/search.py). Adjacent
 * lines are searched as one string; their offsets are consulted only after a hit. */
#include "thrift.h"

struct terms {
    const u8 *needles; /* each preceded by a size byte */
    u32 needles_bytes;
    u32 case_bit;     /* ORed into each byte to ignore case (the needles have it set); or 0 */
    u32 with_escapes; /* also find lines with a backslash or U+FFFD */
};

struct lines {
    const u8 *text;
    const i64 *offset;
    u32 rows, gap;
};

struct search {
    const u8 *text;    /* the lines of all spans */
    const i64 *offset; /* rows + 1 offsets for each span */
    const struct { i64 rows, start; } *span; /* `start`: what the span's offsets are relative to */
    u32 spans, first_row;
    struct terms terms;
    u8 *is_hit;       /* scratch: one flag for each line of a span */
    i64 *row;         /* the matching rows, numbered across all spans from `first_row` on */
    struct view *view;
    u32 *count;
};

static inline bool is_escape(const u8 *at) {
    return at[0] == '\\' || (at[0] == 0xEF && at[1] == 0xBF && at[2] == 0xBD);
}

struct needle {
    const u8 *text;
    u32 size, case_bit;
};

static inline bool begins_with(const u8 *at, struct needle needle) {
    for (u32 i = 0; i < needle.size; i++)
        if ((at[i] | needle.case_bit) != needle.text[i])
            return false;
    return true;
}

static inline v128_t alike(const u8 *at, v128_t case_bits, v128_t bytes) {
    return wasm_i8x16_eq(wasm_v128_load(at) | case_bits, bytes);
}

/* The first hit from `at` on, or a position at or after `end`. Only positions where
 * the first, the middle and the last byte match are compared in full. */
__attribute__((always_inline)) static inline const u8 *
next_hit(const u8 *at, const u8 *end, struct needle needle, bool with_escapes) {
    u32 size = needle.size;
    v128_t a = all(needle.text[0]), b = all(needle.text[size / 2]);
    v128_t c = all(needle.text[size - 1]), bits = all(needle.case_bit);
    for (; at < end; at += 4 * STEP) {
        const u8 *middle = at + size / 2, *last = at + size - 1;
        v128_t hits[4];
        for (u32 i = 0; i < 4; i++) {
            u32 on = i * STEP;
            hits[i] = alike(at + on, bits, a) & alike(middle + on, bits, b) & alike(last + on, bits, c);
            if (with_escapes)
                hits[i] |= equal(at + on, all('\\')) | equal(at + on, all(0xEF));
        }
        if (!wasm_v128_any_true(hits[0] | hits[1] | hits[2] | hits[3]))
            continue;
        u64 left = 0;
        for (u32 i = 0; i < 4; i++)
            left |= (u64)wasm_i8x16_bitmask(hits[i]) << i * STEP;
        for (; left; left &= left - 1) {
            const u8 *hit = at + __builtin_ctzll(left);
            if (begins_with(hit, needle) || (with_escapes && is_escape(hit)))
                return hit;
        }
    }
    return at;
}

static struct view view_of(const u8 *line, u32 size, u32 start) {
    struct view view = {.size = size};
    for (u32 i = 0; i < (size > INLINE_BYTES ? sizeof view.prefix : size); i++)
        view.text[i] = line[i];
    if (size > INLINE_BYTES)
        view.start = start;
    return view;
}

/* Mark the lines that contain the needle. Each line begins `gap` bytes after its offset. */
static void mark_lines(struct lines lines, struct needle needle, bool with_escapes, u8 *is_hit) {
    const i64 *offset = lines.offset;
    const u8 *at = lines.text, *end = at + (offset[lines.rows] - offset[0]);
    for (u32 row = 0;;) {
        const u8 *hit = with_escapes ? next_hit(at, end, needle, true)
                                     : next_hit(at, end, needle, false);
        if (hit >= end)
            return;
        while (offset[row + 1] <= offset[0] + (hit - lines.text))
            row++;
        at = lines.text + (offset[row] - offset[0]) + lines.gap;
        if (hit < at)
            continue;
        at = lines.text + (offset[row + 1] - offset[0]);
        /* A hit that crosses the line's end does not count; later hits would cross it too. */
        is_hit[row] |= hit + (with_escapes ? 1 : needle.size) <= at;
    }
}

/* Without any needle, every line is a hit. */
static void mark_hits(struct lines lines, struct terms terms, u8 *is_hit) {
    __builtin_memset(is_hit, !terms.needles_bytes && !terms.with_escapes, lines.rows);
    for (const u8 *at = terms.needles; at < terms.needles + terms.needles_bytes; at += 1 + *at)
        mark_lines(lines, (struct needle){at + 1, *at, terms.case_bit}, terms.with_escapes, is_hit);
}

KERNEL(find_lines, struct search)(struct search *given) {
    struct search s = *given;
    u32 count = 0;
    for (; s.spans--; s.span++) {
        u32 rows = s.span->rows;
        mark_hits((struct lines){s.text, s.offset, rows, 0}, s.terms, s.is_hit);
        for (u32 row = 0; row < rows; row++) {
            if (!s.is_hit[row])
                continue;
            const u8 *line = s.text + (s.offset[row] - s.offset[0]);
            u32 size = s.offset[row + 1] - s.offset[row];
            s.row[count] = s.first_row + row;
            s.view[count++] = view_of(line, size, s.span->start + s.offset[row]);
        }
        s.text += s.offset[rows] - s.offset[0], s.offset += rows + 1, s.first_row += rows;
    }
    *s.count = count;
}

/* Decompressed Parquet data pages of PLAIN strings without nulls (chunks/pack/page_search.py). */
struct page_search {
    const u8 *text;
    const struct { u32 values, size; } *page;
    u32 pages, is_nullable;
    struct terms terms;
    const bool *is_wanted; /* one element per line, as in `is_hit` and `size` */
    i64 *offset;           /* scratch: one element per line of a page, plus one */
    u8 *is_hit;
    u32 *size;
    u8 *hits; /* the wanted lines with a hit, one after another */
    struct { u32 is_valid, hits_bytes; } *found;
};

KERNEL(find_in_pages, struct page_search)(struct page_search *given) {
    struct page_search s = *given;
    u8 *to = s.hits;
    s.found->is_valid = false;
    for (; s.pages--; s.text += s.page++->size) {
        struct cursor in = {s.text, s.text, s.text + s.page->size};
        u32 rows = s.page->values;
        if (s.is_nullable)
            sized(&in);
        for (u32 row = 0; row < rows; row++) {
            s.offset[row] = position(&in);
            struct cursor line = sized(&in);
            s.size[row] = line.end - line.at;
        }
        if ((s.offset[rows] = position(&in)) != s.page->size)
            return;
        mark_hits((struct lines){s.text + s.offset[0], s.offset, rows, LENGTH_BYTES}, s.terms, s.is_hit);
        for (u32 row = 0; row < rows; row++) {
            if (!(s.is_hit[row] &= s.is_wanted[row]))
                continue;
            __builtin_memcpy(to, s.text + s.offset[row] + LENGTH_BYTES, s.size[row]);
            to += s.size[row];
        }
        s.is_wanted += rows, s.is_hit += rows, s.size += rows;
    }
    s.found->is_valid = true, s.found->hits_bytes = to - s.hits;
}
