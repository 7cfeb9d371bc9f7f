/* Print entries (api/query/encode.py) and points (api/query/numbers.py) as the JSON of a response:
 *
 *     ,["<nanoseconds>","<line>"<extra>]
 *     ,[<seconds>,"<value>"]
 *
 * Strings are escaped as in `encode_json`, including the characters < > & U+2028 and U+2029. */
#include "bytes.h"

struct entries {
    u32 count;
    const i64 *time;
    const u8 *line;
    const i64 *line_start; /* count + 1 offsets; `line` begins at the first of them */
    const u8 *extra;       /* JSON that is copied as it is */
    const i64 *extra_start;
    u8 *out;
    u32 *out_start; /* count + 1 offsets */
};

/* Convert a number below 10^8 to eight ASCII digits in one word, by splitting it into groups of 4,
 * then 2, then 1 digit. */
static inline u64 eight_digits(u32 number) {
    u64 parts = number / 10000 | (u64)(number % 10000) << 32;
    u64 high = (parts * 5243 >> 19) & 0x0000007F0000007F;
    parts = high | (parts - high * 100) << 16;
    high = (parts * 103 >> 10) & 0x000F000F000F000F;
    return high | (parts - high * 10) << 8 | 0x3030303030303030;
}

static u8 *write_number(u8 *to, i64 number) {
    u8 digits[4 * STEP], *end = digits + 2 * STEP, *first = end;
    u64 left = number < 0 ? -(u64)number : (u64)number;
    for (; left >= 100000000; left /= 100000000) {
        u64 eight = eight_digits(left % 100000000);
        __builtin_memcpy(first -= sizeof eight, &eight, sizeof eight);
    }
    do
        *--first = '0' + left % 10;
    while (left /= 10);
    if (number < 0)
        *--first = '-';
    return copy(to, first, end - first);
}

static u8 *write_escape(u8 *to, u32 code) {
    static const u8 SHORT[128] = {['"'] = '"', ['\\'] = '\\', ['\n'] = 'n', ['\r'] = 'r',
                                  ['\t'] = 't', ['\b'] = 'b', ['\f'] = 'f'};
    *to++ = '\\';
    if (code < 128 && SHORT[code]) {
        *to++ = SHORT[code];
        return to;
    }
    *to++ = 'u';
    for (int shift = 12; shift >= 0; shift -= 4)
        *to++ = "0123456789abcdef"[code >> shift & 15];
    return to;
}

static u8 *write_text(u8 *to, const u8 *at, const u8 *end) {
    while (at < end) {
        v128_t part = wasm_v128_load(at);
        u32 stops = wasm_i8x16_bitmask(
            wasm_u8x16_lt(part, all(' ')) | equal(at, all('"')) | equal(at, all('\\'))
            | equal(at, all('<')) | equal(at, all('>')) | equal(at, all('&')) | equal(at, all(0xE2)));
        wasm_v128_store(to, part);
        if (!stops) {
            at += STEP, to += STEP;
            continue;
        }
        at += __builtin_ctz(stops), to += __builtin_ctz(stops);
        if (at >= end)
            break;
        if (*at != 0xE2)
            to = write_escape(to, *at++);
        else if (at[1] == 0x80 && (at[2] | 1) == 0xA9)
            to = write_escape(to, 0x2028 + (at[2] & 1)), at += 3;
        else
            at++, to++;
    }
    return to - (at - end);
}

KERNEL(print_entries, struct entries)(struct entries *given) {
    struct entries entries = *given;
    const i64 *line = entries.line_start, *extra = entries.extra_start;
    u8 *to = entries.out;
    entries.out_start[0] = 0;
    for (u32 row = 0; row < entries.count; row++) {
        const u8 *first = entries.line + (line[row] - line[0]);
        *to++ = ',', *to++ = '[', *to++ = '"';
        to = write_number(to, entries.time[row]);
        *to++ = '"', *to++ = ',', *to++ = '"';
        to = write_text(to, first, first + (line[row + 1] - line[row]));
        *to++ = '"';
        to = copy(to, entries.extra + (extra[row] - extra[0]), extra[row + 1] - extra[row]);
        *to++ = ']';
        entries.out_start[row + 1] = to - entries.out;
    }
}

struct points {
    u32 series;
    const i64 *count; /* the number of points in each series */
    const u8 *time;   /* the JSON of each step's time, and a comma */
    const u32 *time_start;
    const u32 *step;  /* the step index of each point */
    const i64 *value; /* per point: its value; if negative, ~value indexes `text_start` */
    const u8 *text;
    const i64 *text_start;
    u8 *out;
    u32 *out_end; /* where each series ends in `out` */
};

KERNEL(print_points, struct points)(struct points *given) {
    struct points points = *given;
    u8 *to = points.out;
    for (u32 series = 0; series < points.series; series++) {
        for (i64 left = points.count[series]; left; left--) {
            const u32 *time = points.time_start + *points.step++;
            i64 value = *points.value++;
            *to++ = ',', *to++ = '[';
            to = copy(to, points.time + time[0], time[1] - time[0]);
            *to++ = '"';
            if (value >= 0) {
                to = write_number(to, value);
            } else {
                const i64 *start = points.text_start + ~value;
                to = copy(to, points.text + start[0], start[1] - start[0]);
            }
            *to++ = '"', *to++ = ']';
        }
        points.out_end[series] = to - points.out;
    }
}

struct label_sets {
    const u8 *key; /* keys as in logql/exec/label_keys.py, each followed by 0xFF */
    u32 size;
    u8 *out, *scratch;
    u32 *out_size;
};

/* Print each label set as a JSON object, followed by 0xFF. */
KERNEL(print_labels, struct label_sets)(struct label_sets *sets) {
    const u8 *at = sets->key, *end = at + sets->size;
    u8 *to = sets->out;
    for (; at < end; at++) {
        *to++ = '{';
        for (u32 part = 0; *at != 0xFF; part++, at++) {
            u8 *plain = sets->scratch;
            for (; *at; at++)
                *plain++ = *at == 1 ? *++at - 1 : *at;
            if (part)
                *to++ = part % 2 ? ':' : ',';
            *to++ = '"';
            to = write_text(to, sets->scratch, plain);
            *to++ = '"';
        }
        *to++ = '}', *to++ = 0xFF;
    }
    *sets->out_size = to - sets->out;
}
