/* Find where a text occurs in many lines, searched as one (logql/stages/search.py). */
#include "bytes.h"

struct search {
    const u8 *text;
    u32 text_bytes;
    const struct { i64 start, end; } *span; /* where the parts of the text come from */
    const u8 *sought;
    u32 sought_bytes; /* 1 to 64 */
    u32 with_escapes; /* also find each backslash and U+FFFD */
    u32 places_max;   /* the search ends when it has found this many */
    i64 *place;       /* counted as the spans are */
    u32 *count;
};

static inline bool is_escape(const u8 *at) {
    return at[0] == '\\' || (at[0] == 0xEF && at[1] == 0xBF && at[2] == 0xBD);
}

static inline bool begins_with(const u8 *at, const u8 *sought, u32 size) {
    for (u32 i = 0; i < size; i++)
        if (at[i] != sought[i])
            return false;
    return true;
}

/* Only places where the first, the middle and the last byte are right are compared. */
__attribute__((always_inline)) static inline u32 scan(struct search search, bool with_escapes) {
    u32 count = 0, middle = search.sought_bytes / 2, last = search.sought_bytes - 1;
    v128_t a = all(search.sought[0]), b = all(search.sought[middle]), c = all(search.sought[last]);
    for (u32 start = 0; start < search.text_bytes; start += 4 * STEP) {
        v128_t hits[4];
        for (u32 i = 0; i < 4; i++) {
            const u8 *at = search.text + start + i * STEP;
            hits[i] = equal(at, a) & equal(at + middle, b) & equal(at + last, c);
            if (with_escapes)
                hits[i] |= equal(at, all('\\')) | equal(at, all(0xEF));
        }
        if (!wasm_v128_any_true(hits[0] | hits[1] | hits[2] | hits[3]))
            continue;
        u64 left = 0;
        for (u32 i = 0; i < 4; i++)
            left |= (u64)wasm_i8x16_bitmask(hits[i]) << i * STEP;
        for (; left; left &= left - 1) {
            u32 place = start + __builtin_ctzll(left);
            const u8 *at = search.text + place;
            if (place >= search.text_bytes || count == search.places_max)
                return count;
            if (begins_with(at, search.sought, last + 1) || (with_escapes && is_escape(at)))
                search.place[count++] = place;
        }
    }
    return count;
}

KERNEL(find_text, struct search)(struct search *search) {
    *search->count = search->with_escapes ? scan(*search, true) : scan(*search, false);
    i64 moved = search->span->start;
    for (i64 *place = search->place; place < search->place + *search->count; *place++ += moved)
        for (; *place + moved >= search->span->end; search->span++)
            moved += search->span[1].start - search->span->end;
}
