/* The keys of the pieces of a text that content filters note; chunks/content_filters.py
 * says which those are. Stored filters depend on every constant here.
 *
 * A key is left out if it was written shortly before; the caller drops other repeats. */
#include "bytes.h"

enum { GRAM_BYTES = 6, WINDOW = 11, RANK_LOW = 1 << 12, GRID_BYTES = 8 };
enum { BLOCK = 2048, MARGIN = 16, WIDE = BLOCK + 2 * MARGIN, LANES = 8, RECENT_SHIFT = 19 };

typedef uint16_t u16;

struct keys {
    const u8 *text;
    int text_bytes;
    u32 *key, *count;
};

static u32 recent[1 << (32 - RECENT_SHIFT)];

/* Of a block of pieces and its margins. */
static u16 rank[WIDE], window[WIDE + 2 * LANES];

static void forget_keys(void) {
    for (u32 slot = 0; slot < sizeof recent / sizeof *recent; slot++)
        recent[slot] = ~slot << RECENT_SHIFT; /* no key of this slot */
}

static inline u32 *add_key(u32 *to, u32 key) {
    bool is_new = recent[key >> RECENT_SHIFT] != key;
    *to = recent[key >> RECENT_SHIFT] = key;
    return to + is_new;
}

static inline v128_t times(v128_t values, u16 factor) {
    return wasm_i16x8_mul(values, wasm_u16x8_splat(factor));
}

static inline v128_t lower(const u8 *at) { return wasm_u16x8_load8x8(at) | wasm_u16x8_splat(0x20); }

static inline v128_t pairs(const u8 *at) { return times(lower(at), 0x1F35) ^ lower(at + 1); }

/* Replace each value by the lowest, or highest, of the WINDOW values from it on. */
#define OVER_WINDOWS(choose, end) \
    for (int i = 0; i < (end); i += LANES) \
        wasm_v128_store(window + i, choose(choose(AT(0), AT(1)), choose(AT(2), AT(3)))); \
    for (int i = 0; i < (end); i += LANES) \
        wasm_v128_store(window + i, choose(choose(AT(0), AT(4)), AT(WINDOW - 4)));
#define AT(ahead) wasm_v128_load(window + i + (ahead))

/* Bits for the pieces from `i` on that have a low rank, or the lowest of some window. */
static inline u64 noted_from(int i) {
    v128_t own = wasm_v128_load(rank + i);
    return wasm_i16x8_bitmask(wasm_i16x8_eq(own, AT(1 - WINDOW))
                              | wasm_u16x8_lt(own, wasm_u16x8_splat(RANK_LOW)));
}

KERNEL(ranked_keys, struct keys)(struct keys *keys) {
    forget_keys();
    u32 *to = keys->key;
    int pieces = keys->text_bytes - GRAM_BYTES + 1;
    for (int start = 0; start < pieces; start += BLOCK) {
        const u8 *text = keys->text + start - MARGIN;
        int size = least(pieces - start, BLOCK), wide = size + 2 * MARGIN;
        for (int i = 0; i < wide; i += LANES) {
            v128_t sum = wasm_i16x8_add(times(pairs(text + i), 0x9E37), pairs(text + i + 2));
            wasm_v128_store(rank + i, times(sum, 0x6F4D));
            wasm_v128_store(window + i, times(sum, 0x6F4D));
        }
        /* A window that reaches beyond the text gets rank 0, and so chooses nothing. */
        if (start == 0)
            window[MARGIN - 1] = 0;
        if (pieces - start < BLOCK + MARGIN)
            window[MARGIN + pieces - start] = 0;
        OVER_WINDOWS(wasm_u16x8_min, wide)
        OVER_WINDOWS(wasm_u16x8_max, wide)
        for (int first = 0; first < size; first += 64) {
            u64 noted = 0;
            for (int i = 0; i < 64; i += LANES)
                noted |= noted_from(MARGIN + first + i) << i;
            for (noted &= ~0ull >> (64 - least(size - first, 64)); noted; noted &= noted - 1) {
                const u16 *own = rank + MARGIN + first + __builtin_ctzll(noted);
                to = add_key(to, (own[0] | (u32)own[GRAM_BYTES - 4] << 16) * 0x9E3779B1);
            }
        }
    }
    *keys->count = to - keys->key;
}

KERNEL(grid_keys, struct keys)(struct keys *keys) {
    forget_keys();
    u32 *to = keys->key;
    for (int start = 0; start + GRAM_BYTES <= keys->text_bytes; start += GRID_BYTES) {
        u64 piece = 0;
        __builtin_memcpy(&piece, keys->text + start, GRAM_BYTES);
        to = add_key(to, (piece | 0x202020202020) * 0x9E3779B97F4A7C15 >> 32);
    }
    *keys->count = to - keys->key;
}
