/* Definitions shared by all kernels. Inputs and outputs are followed by PADDING bytes
 * (sandbox.py), so a kernel may read a little past any input and write past any output. */
#ifndef BYTES_H
#define BYTES_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <wasm_simd128.h>

/* Define and export a kernel. sandbox.py passes it a structure of 32-bit numbers in
 * `arguments`. */
#define KERNEL(name, type) \
    static void name(type *); \
    __attribute__((export_name(#name))) void name##_kernel(void) { name((type *)arguments); } \
    static void name

enum { STEP = sizeof(v128_t) };

typedef uint8_t u8;
typedef uint32_t u32;
typedef uint64_t u64;
typedef int64_t i64;

/* A string in Arrow's string_view layout (base/encoding/string_views.py). */
enum { INLINE_BYTES = 12 };
struct view {
    u32 size;
    union {
        u8 text[INLINE_BYTES];
        struct { u32 prefix, buffer, start; };
    };
};

struct span { const u8 *at, *end; };

extern u32 arguments[];

static inline v128_t all(u8 byte) { return wasm_u8x16_splat(byte); }

static inline v128_t equal(const u8 *at, v128_t bytes) {
    return wasm_i8x16_eq(wasm_v128_load(at), bytes);
}

static inline u32 least(u32 a, u32 b) { return a < b ? a : b; }

/* Copy STEP bytes at a time, possibly past `size`; return the end of the copy. */
static inline u8 *copy(u8 *to, const u8 *from, u32 size) {
    for (u32 i = 0; i < size; i += STEP)
        wasm_v128_store(to + i, wasm_v128_load(from + i));
    return to + size;
}

#endif
