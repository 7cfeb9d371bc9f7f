/* `| pattern` and the line filter `|>` (logql/stages/fields.py). Each step is a literal or a
 * capture. A capture holds the index of its name, or NONE if it is unnamed. No two captures are
 * adjacent. */
#include "fields.h"

/* Longer literals use a rolling hash: direct comparison of near-matches takes quadratic time. */
enum { COMPARED_BYTES_MAX = 4 * STEP };

/* `find_literal` with a rolling hash (Rabin and Karp). */
static const u8 *find_long_literal(struct span rest, const u8 *literal, u32 size) {
    if (size_of(rest) < size)
        return rest.end;
    u64 base = (u64)job.hash_seed << 9 | 0x103, power = 1, wanted = 0, hash = 0;
    for (u32 i = 0; i < size; i++) {
        power *= base;
        wanted = wanted * base + literal[i];
        hash = hash * base + rest.at[i];
    }
    for (const u8 *at = rest.at; at + size <= rest.end; at++) {
        if (hash == wanted && same_bytes(at, literal, size))
            return at;
        hash = hash * base + at[size] - power * at[0];
    }
    return rest.end;
}

/* Where a literal first occurs, or `rest.end`. */
static inline const u8 *find_literal(struct span rest, const struct step *step) {
    const u8 *literal = job.step_text + step->number;
    u32 size = step->size;
    if (size > COMPARED_BYTES_MAX)
        return find_long_literal(rest, literal, size);
    v128_t first = all(literal[0]), last = all(literal[size - 1]);
    for (const u8 *at = rest.at; at + size <= rest.end; at += STEP) {
        u32 found = bits_of(equal(at, first) & equal(at + size - 1, last));
        for (; found; found &= found - 1) {
            const u8 *start = at + __builtin_ctz(found);
            if (start + size <= rest.end && same_bytes(start, literal, size))
                return start;
        }
    }
    return rest.end;
}

/* If the pattern starts with a literal, so must the line. A capture extends to the next literal; if
 * that literal is not found, the capture takes the rest of the line and parsing ends. The pattern
 * matches if all literals are found, no capture is empty and no text is left over. */
static enum error read_captures(struct span rest) {
    const struct step *step = job.steps;
    if (!size_of(rest))
        return step->kind == END ? OK : NO_MATCH;
    if (step->kind == STRING) {
        const u8 *first = job.step_text + step->number;
        if (size_of(rest) < step->size || !same_bytes(rest.at, first, step->size))
            return NO_MATCH;
        rest.at += step++->size;
    }
    bool matches = true;
    for (; step->kind != END; step += 2) {
        const struct step *literal = step + 1;
        struct span capture = rest;
        if (literal->kind != END)
            capture.end = find_literal(rest, literal);
        if (step->number != NONE)
            add_cell(step->number, copy_value(capture));
        matches &= size_of(capture) > 0;
        if (capture.end == rest.end || is_row_complete())
            return matches && literal->kind == END ? OK : NO_MATCH;
        rest.at = capture.end + literal->size;
    }
    return matches && !size_of(rest) ? OK : NO_MATCH;
}

KERNEL(pattern_fields, struct extraction)(struct extraction *given) {
    for_each_line(given, read_captures);
}
