/* Find the lines that contain one of some strings (logql/stages/search.py). Adjoining
 * lines are searched as one string, and only a hit is looked up in their offsets. */
#include "bytes.h"

struct search {
    const u8 *text;    /* the lines of all spans */
    const i64 *offset; /* for each span, one more than it has lines */
    const struct { i64 rows, start; } *span; /* `start` is where its offset 0 lies */
    u32 spans, first_row;
    const u8 *needles; /* each after a byte with its size */
    u32 needles_bytes;
    u32 case_bit;     /* set in each byte before it is compared, as in the needles; or 0 */
    u32 with_escapes; /* also find lines with a backslash or U+FFFD */
    u8 *is_hit;       /* scratch: one for each line of a span */
    i64 *row;         /* counted through all spans, from `first_row` on */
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

/* The first hit from `at` on, or a place at or after `end`. Only places where the
 * first, the middle and the last byte are right are compared. */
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

/* Mark the lines of the current span that contain the needle. */
static void mark_lines(struct search s, struct needle needle) {
    const u8 *at = s.text, *end = at + (s.offset[s.span->rows] - s.offset[0]);
    for (u32 row = 0;;) {
        const u8 *hit = s.with_escapes ? next_hit(at, end, needle, true)
                                       : next_hit(at, end, needle, false);
        if (hit >= end)
            return;
        while (s.offset[row + 1] <= s.offset[0] + (hit - s.text))
            row++;
        at = s.text + (s.offset[row + 1] - s.offset[0]);
        /* If it ends in the next line, later hits of this line would too. */
        s.is_hit[row] |= hit + (s.with_escapes ? 1 : needle.size) <= at;
    }
}

KERNEL(find_lines, struct search)(struct search *given) {
    struct search s = *given;
    u32 count = 0;
    for (; s.spans--; s.span++) {
        u32 rows = s.span->rows;
        __builtin_memset(s.is_hit, 0, rows);
        for (const u8 *at = s.needles; at < s.needles + s.needles_bytes; at += 1 + *at)
            mark_lines(s, (struct needle){at + 1, *at, s.case_bit});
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
