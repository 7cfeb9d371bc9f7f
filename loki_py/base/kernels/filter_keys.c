/* Build the Bloom filters of packs: hash n-grams, ids and metadata values to keys, and set bits.
 * See chunks/pack/bloom_filters.py. Stored filters depend on every constant here.
 *
 * A key is skipped if it was written recently; other duplicates are harmless. */
#include "bytes.h"

enum { GRAM_BYTES = 6, RANK_LOW = 1 << 12 };
enum { BLOCK = 2048, MARGIN = 16, WIDE = BLOCK + 2 * MARGIN, LANES = 8, RECENT_SHIFT = 19 };

typedef uint16_t u16;

struct keys {
    const u8 *text;
    int text_bytes, width; /* width: the n-grams per window, 4 to 12 */
    u32 *key, *count;
};

static u32 recent[1 << (32 - RECENT_SHIFT)];

/* Scratch for BLOCK n-grams plus MARGIN on each side. A rank is a hash of an n-gram's start. */
static u16 rank[WIDE], window[WIDE + 2 * LANES];

static void forget_keys(void) {
    for (u32 slot = 0; slot < sizeof recent / sizeof *recent; slot++)
        recent[slot] = ~slot << RECENT_SHIFT; /* empty: no key of this slot has this value */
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

/* Replace each value by the lowest, or highest, of the `width` values that start at it. */
#define OVER_WINDOWS(choose, end) \
    for (int i = 0; i < (end); i += LANES) \
        wasm_v128_store(window + i, choose(choose(AT(0), AT(1)), choose(AT(2), AT(3)))); \
    for (int i = 0; i < (end); i += LANES) \
        wasm_v128_store(window + i, choose(choose(AT(0), AT(middle)), AT(width - 4)));
#define AT(ahead) wasm_v128_load(window + i + (ahead))

/* Return a bitmask of the n-grams to index, starting at `i`: those whose rank is below RANK_LOW or
 * is the lowest in some window. */
static inline u64 noted_from(int i, int width) {
    v128_t own = wasm_v128_load(rank + i);
    return wasm_i16x8_bitmask(wasm_i16x8_eq(own, AT(1 - width))
                              | wasm_u16x8_lt(own, wasm_u16x8_splat(RANK_LOW)));
}

static inline u32 nibble_of(u8 c) {
    u32 digit = c - '0', letter = (c | 0x20) - 'a';
    return digit < 10 ? digit : letter < 6 ? letter + 10 : 256;
}

/* Whether the text has a \u00XX escape for a letter, a digit or one of "-._:". */
static bool has_plain_escape(const u8 *text, int size) {
    for (int start = 0; start < size; start += STEP) {
        v128_t is_escape = equal(text + start, all('\\')) & equal(text + start + 2, all('0'))
                           & equal(text + start + 3, all('0'));
        for (u32 hits = wasm_i8x16_bitmask(is_escape); hits; hits &= hits - 1) {
            const u8 *at = text + start + __builtin_ctz(hits);
            u32 c = nibble_of(at[4]) * 16 + nibble_of(at[5]);
            bool is_plain = (c | 0x20) - 'a' < 26 || c - '0' <= 10 || c - '-' < 2 || c == '_';
            if (is_plain && (at[1] | 0x20) == 'u' && at + 6 <= text + size)
                return true;
        }
    }
    return false;
}

KERNEL(ngram_keys, struct keys)(struct keys *keys) {
    forget_keys();
    u32 *to = keys->key;
    int grams = keys->text_bytes - GRAM_BYTES + 1;
    int width = keys->width, middle = least(4, width - 4);
    for (int start = 0; start < grams; start += BLOCK) {
        const u8 *text = keys->text + start - MARGIN;
        int size = least(grams - start, BLOCK), wide = size + 2 * MARGIN;
        for (int i = 0; i < wide; i += LANES) {
            v128_t sum = wasm_i16x8_add(times(pairs(text + i), 0x9E37), pairs(text + i + 2));
            wasm_v128_store(rank + i, times(sum, 0x6F4D));
            wasm_v128_store(window + i, times(sum, 0x6F4D));
        }
        /* Force the minimum of windows that reach beyond the text to 0, so they select nothing. */
        if (start == 0)
            window[MARGIN - 1] = 0;
        if (grams - start < BLOCK + MARGIN)
            window[MARGIN + grams - start] = 0;
        OVER_WINDOWS(wasm_u16x8_min, wide)
        OVER_WINDOWS(wasm_u16x8_max, wide)
        for (int first = 0; first < size; first += 64) {
            u64 noted = 0;
            for (int i = 0; i < 64; i += LANES)
                noted |= noted_from(MARGIN + first + i, width) << i;
            for (noted &= ~0ull >> (64 - least(size - first, 64)); noted; noted &= noted - 1) {
                const u16 *own = rank + MARGIN + first + __builtin_ctzll(noted);
                to = add_key(to, (own[0] | (u32)own[GRAM_BYTES - 4] << 16) * 0x9E3779B1);
            }
        }
    }
    if (has_plain_escape(keys->text, keys->text_bytes))
        *to++ = ~0u;
    *keys->count = to - keys->key;
}

struct strings {
    const u8 *text;
    const i64 *offset;
    u32 count;
};

struct pairs {
    struct strings names, values;
    u32 *key, *count;
};

enum { KEYS_PER_VALUE = 3, PARTITIONS = 64, PARTITION_SHIFT = 26 };

static inline u64 mixed(u64 hash) {
    hash *= 0x9E3779B97F4A7C15;
    return hash ^ hash >> 32;
}

/* Add keys that are all in one partition, so that a search reads them together. */
static inline u32 *add_keys_of(u32 *to, u64 hash) {
    u32 partition = hash >> 58 << PARTITION_SHIFT;
    for (int i = 0; i < KEYS_PER_VALUE; i++)
        *to++ = partition | (hash = mixed(hash)) >> (64 - PARTITION_SHIFT);
    return to;
}

static inline u64 hash_of(const struct strings *strings, u32 row, u64 seed) {
    const u8 *at = strings->text + (strings->offset[row] - strings->offset[0]);
    int left = strings->offset[row + 1] - strings->offset[row];
    u64 hash = mixed(seed + left), word;
    for (; left > 0; left -= 8, at += 8) {
        __builtin_memcpy(&word, at, 8);
        hash = mixed(hash ^ (left < 8 ? word & ~(~0ull << 8 * left) : word));
    }
    return mixed(hash);
}

KERNEL(value_keys, struct pairs)(struct pairs *pairs) {
    enum { SEEN = 256 };
    u64 seen[SEEN], name = 0;
    for (u32 slot = 0; slot < SEEN; slot++)
        seen[slot] = slot + 1; /* empty: no hash of this slot has this value */
    u32 *to = pairs->key;
    for (u32 row = 0; row < pairs->values.count; row++) {
        if (row < pairs->names.count)
            name = hash_of(&pairs->names, row, 0);
        if (pairs->values.offset[row] == pairs->values.offset[row + 1])
            continue;
        u64 hash = hash_of(&pairs->values, row, name);
        if (seen[hash % SEEN] == hash)
            continue;
        seen[hash % SEEN] = hash;
        to = add_keys_of(to, hash);
    }
    *pairs->count = to - pairs->key;
}

enum { ID_DIGITS = 8, ID_STEP = 3 * STEP };

struct ids {
    const u8 *text;
    u32 text_bytes;
    u32 *key, *count;
};

static inline u64 hex_digits_at(const u8 *at) {
    v128_t bytes = wasm_v128_load(at);
    v128_t digits = wasm_u8x16_lt(wasm_i8x16_sub(bytes, all('0')), all(10));
    v128_t letters = wasm_u8x16_lt(wasm_i8x16_sub(bytes | all(0x20), all('a')), all(6));
    return wasm_i8x16_bitmask(digits | letters);
}

/* Hash each ID_DIGITS hexadecimal digits that follow another byte. The padding has no digits. */
KERNEL(id_keys, struct ids)(struct ids *ids) {
    u32 *to = ids->key;
    for (const u8 *at = ids->text; at < ids->text + ids->text_bytes; at += ID_STEP) {
        u64 is_hex = 0, word;
        for (u32 i = 0; i <= ID_STEP; i += STEP)
            is_hex |= hex_digits_at(at + i) << i;
        u64 found = is_hex >> 1;
        for (u32 length = 1; length < ID_DIGITS; length *= 2)
            found &= found >> length;
        for (found &= ~is_hex & ((1ull << ID_STEP) - 1); found; found &= found - 1) {
            __builtin_memcpy(&word, at + __builtin_ctzll(found) + 1, ID_DIGITS);
            to = add_keys_of(to, mixed(mixed(word | 0x2020202020202020)));
        }
    }
    *ids->count = to - ids->key;
}

struct filter {
    u32 *key, count;
    u8 *bits;
    u32 *partition_bytes;
};

enum { BITS_PER_KEY = 4, SEEN_SHIFT = 11 };

/* Count distinct keys in a bitmap. Collisions make the count 2 % too low for a full row group. */
static u32 distinct_count(const u32 *key, u32 count) {
    static u32 seen[1 << (32 - SEEN_SHIFT - 5)];
    __builtin_memset(seen, 0, sizeof seen);
    u32 distinct = 0;
    for (u32 i = 0; i < count; i++) {
        u32 place = key[i] >> SEEN_SHIFT, *word = seen + place / 32;
        distinct += ~*word >> place % 32 & 1;
        *word |= 1u << place % 32;
    }
    return distinct;
}

KERNEL(bloom_bits, struct filter)(struct filter *filter) {
    const u32 *key = filter->key, count = filter->count;
    u32 size = (distinct_count(key, count) * BITS_PER_KEY + 8 * PARTITIONS - 1) / (8 * PARTITIONS);
    u8 *bits = filter->bits;
    __builtin_memset(bits, 0, PARTITIONS * size);
    for (u32 i = 0; i < count; i++) {
        u8 *partition = bits + (key[i] >> PARTITION_SHIFT) * size;
        u32 first = (u64)(key[i] * 0x85EBCA6B) * (8 * size) >> 32;
        u32 second = (u64)(key[i] * 0xC2B2AE35) * (8 * size) >> 32;
        partition[first / 8] |= 1 << first % 8;
        partition[second / 8] |= 1 << second % 8;
    }
    *filter->partition_bytes = size;
}
