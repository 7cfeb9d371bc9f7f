/* Find the lines that contain a string (logql/stages/search.py). Adjoining lines are
 * searched as one text, and only a hit is looked up in their offsets. */
#include "bytes.h"

struct search {
    const u8 *text;    /* the lines of all spans */
    const i64 *offset; /* for each span, one more than it has lines */
    const struct { i64 rows, start; } *span; /* `start` is where its offset 0 lies */
    u32 spans, first_row;
    const u8 *needle;
    u32 needle_bytes;
    u32 with_escapes; /* also find lines with a backslash or U+FFFD */
    i64 *row;         /* counted through all spans, from `first_row` on */
    struct view *view;
    u32 *count;
};

static inline bool is_escape(const u8 *at) {
    return at[0] == '\\' || (at[0] == 0xEF && at[1] == 0xBF && at[2] == 0xBD);
}

static inline bool begins_with(const u8 *at, const u8 *needle, u32 size) {
    for (u32 i = 0; i < size; i++)
        if (at[i] != needle[i])
            return false;
    return true;
}

/* The first hit from `at` on, or a place at or after `end`. Only places where the
 * first, the middle and the last byte are right are compared. */
__attribute__((always_inline)) static inline const u8 *
next_hit(const u8 *at, const u8 *end, const u8 *needle, u32 size, bool with_escapes) {
    v128_t a = all(needle[0]), b = all(needle[size / 2]), c = all(needle[size - 1]);
    for (; at < end; at += 4 * STEP) {
        const u8 *middle = at + size / 2, *last = at + size - 1;
        v128_t hits[4];
        for (u32 i = 0; i < 4; i++) {
            u32 on = i * STEP;
            hits[i] = equal(at + on, a) & equal(middle + on, b) & equal(last + on, c);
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
            if (begins_with(hit, needle, size) || (with_escapes && is_escape(hit)))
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

KERNEL(find_lines, struct search)(struct search *given) {
    struct search s = *given;
    u32 count = 0, hit_bytes = s.with_escapes ? 1 : s.needle_bytes;
    for (; s.spans--; s.span++) {
        u32 rows = s.span->rows, row = 0;
        const u8 *at = s.text, *end = at + (s.offset[rows] - s.offset[0]);
        for (;;) {
            const u8 *hit = s.with_escapes ? next_hit(at, end, s.needle, s.needle_bytes, true)
                                           : next_hit(at, end, s.needle, s.needle_bytes, false);
            if (hit >= end)
                break;
            while (s.offset[row + 1] <= s.offset[0] + (hit - s.text))
                row++;
            u32 size = s.offset[row + 1] - s.offset[row];
            at = s.text + (s.offset[row + 1] - s.offset[0]);
            if (hit + hit_bytes > at)
                continue; /* it ends in the next line, as later hits of this line would */
            s.row[count] = s.first_row + row;
            s.view[count++] = view_of(at - size, size, s.span->start + s.offset[row]);
        }
        s.text = end, s.offset += rows + 1, s.first_row += rows;
    }
    *s.count = count;
}
