/* Read the symbols and entries of one of Loki's chunks (importing/loki/chunks.py).
 *
 *     symbols := text*                            text = length:varint u8[length]
 *     entries := (ns:zigzag line:text [bytes:varint pairs:varint (name:varint value:varint)*])*
 */
#include "proto.h"

struct chunk {
    const u8 *symbols;
    u32 symbols_bytes, symbols_count;
    const u8 *entries;
    u32 entries_bytes, entries_count, has_metadata;
    struct { u32 is_valid, pairs; } *found;
    struct texts symbol, line;
    i64 *time;
    struct { u32 row, name, value; } *pair; /* capacity: one per two input bytes */
};

/* The `take_*` functions consume one value. After any error, they leave the input empty. */
static u64 take_number(struct span *input, bool *is_valid) {
    u64 number;
    input->at = read_varint(input->at, &number, is_valid);
    *is_valid &= input->at <= input->end;
    if (!*is_valid)
        input->at = input->end;
    return *is_valid ? number : 0;
}

static struct span take_bytes(struct span *input, bool *is_valid) {
    u64 size = take_number(input, is_valid);
    *is_valid &= size <= (u64)(input->end - input->at);
    const u8 *start = input->at;
    input->at = *is_valid ? start + size : input->end;
    return (struct span){start, input->at};
}

static void append(struct texts *texts, u32 row, struct span text) {
    texts->to = copy_to(texts, text);
    texts->offset[row + 1] = texts->offset[row] + (text.end - text.at);
}

/* A symbol number that is out of range is clamped to `symbols_count`. */
static u32 take_symbol(const struct chunk *chunk, struct span *input, bool *is_valid) {
    u64 number = take_number(input, is_valid);
    return number < chunk->symbols_count ? number : chunk->symbols_count;
}

static void read_pairs(struct chunk *chunk, u32 row, struct span input, bool *is_valid) {
    for (u64 left = take_number(&input, is_valid); left && *is_valid; left--) {
        u32 at = chunk->found->pairs++;
        chunk->pair[at].row = row;
        chunk->pair[at].name = take_symbol(chunk, &input, is_valid);
        chunk->pair[at].value = take_symbol(chunk, &input, is_valid);
    }
}

KERNEL(decode_loki_chunk, struct chunk)(struct chunk *chunk) {
    bool is_valid = true;
    chunk->found->pairs = chunk->symbol.offset[0] = chunk->line.offset[0] = 0;
    struct span input = {chunk->symbols, chunk->symbols + chunk->symbols_bytes};
    for (u32 i = 0; i < chunk->symbols_count; i++)
        append(&chunk->symbol, i, take_bytes(&input, &is_valid));
    input = (struct span){chunk->entries, chunk->entries + chunk->entries_bytes};
    for (u32 row = 0; row < chunk->entries_count && is_valid; row++) {
        u64 zigzag = take_number(&input, &is_valid);
        chunk->time[row] = zigzag >> 1 ^ -(zigzag & 1);
        append(&chunk->line, row, take_bytes(&input, &is_valid));
        if (chunk->has_metadata)
            read_pairs(chunk, row, take_bytes(&input, &is_valid), &is_valid);
    }
    chunk->found->is_valid = is_valid && input.at == input.end;
}
