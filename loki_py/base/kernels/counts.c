/* Count timestamps by series and time bucket (logql/exec/time_counts.py).
 *
 * Each (series, bucket) pair usually gets one output cell. If another pair evicts it from the hash
 * table (`slots`), it gets a further cell later; the caller sums the cells of a pair. */
#include "bytes.h"

enum { SLOTS = 1 << 14, STRIDE = 8, GATHERED_MAX = 1024 };

struct cell { u32 series, bucket, count; };

struct counts {
    const i64 *time;
    u32 runs;
    const i64 *rows;             /* the row count of each run; a run is sorted by time */
    const u32 *stream;           /* the stream of each run */
    const u32 *number, *series;  /* a run's series is series[number[stream]] */
    const struct grid { u64 start, step, width; } *grid; /* width: odd, above any bucket number */
    struct cell *cell;
    u32 *cells;
};

/* A hash table of the (series, bucket) pairs being counted. All keys are 0 between calls. */
static struct slot { u64 key; u32 count, cell; } slots[SLOTS];

static inline u64 key_of(u64 series, u64 bucket, u64 width) { return series * width + bucket + 1; }

static void close_slot(const struct counts *counts, struct slot *slot) {
    if (slot->key)
        counts->cell[slot->cell].count = slot->count;
    slot->key = 0;
}

static inline void add(const struct counts *counts, u64 width, u32 series, u32 bucket, u32 count) {
    u64 key = key_of(series, bucket, width);
    struct slot *slot = &slots[key % SLOTS];
    if (__builtin_expect(slot->key != key, false)) {
        close_slot(counts, slot);
        *slot = (struct slot){key, 0, (*counts->cells)++};
        counts->cell[slot->cell] = (struct cell){series, bucket, 0};
    }
    slot->count += count;
}

static void add_long_run(const struct counts *counts, u32 series, const i64 *time, u32 rows) {
    struct grid grid = *counts->grid;
    for (u32 row = 0, end; row < rows; row = end) {
        u32 bucket = (time[row] - grid.start) / grid.step;
        u64 start = grid.start + bucket * grid.step;
        end = row + 1;
        while (end + STRIDE < rows && time[end + STRIDE] - start < grid.step)
            end += STRIDE;
        while (end < rows && time[end] - start < grid.step)
            end++;
        add(counts, grid.width, series, bucket, end - row);
    }
}

/* Not inlined, so that the loop's variables stay in registers. */
__attribute__((noinline))
static void add_rows(const struct counts *counts, const u32 *series, const i64 *time, u32 rows) {
    struct grid grid = *counts->grid;
    for (u32 row = 0; row < rows; row++)
        add(counts, grid.width, series[row], (time[row] - grid.start) / grid.step, 1);
}

KERNEL(count_times, struct counts)(struct counts *given) {
    struct counts in = *given;
    *in.cells = 0;
    u32 series[GATHERED_MAX + STRIDE];
    for (u32 run = 0, rows; run < in.runs; in.time += rows) {
        if ((rows = in.rows[run]) > STRIDE) {
            add_long_run(given, in.series[in.number[in.stream[run++]]], in.time, rows);
            continue;
        }
        /* Expand short runs to one series number per row: a loop over the rows of each
         * run would cause branch mispredictions. */
        for (rows = 0; run < in.runs && in.rows[run] <= STRIDE && rows < GATHERED_MAX; run++) {
            v128_t own = wasm_u32x4_splat(in.series[in.number[in.stream[run]]]);
            wasm_v128_store(series + rows, own);
            wasm_v128_store(series + rows + STRIDE / 2, own);
            rows += in.rows[run];
        }
        add_rows(given, series, in.time, rows);
    }
    for (struct cell *cell = in.cell; cell < in.cell + *in.cells; cell++)
        close_slot(given, &slots[key_of(cell->series, cell->bucket, in.grid->width) % SLOTS]);
}
