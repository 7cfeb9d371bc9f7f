/* Count timestamps by series and bucket (logql/exec/time_counts.py).
 *
 * A pair of series and bucket mostly gets one cell. It gets another one if a different
 * pair has used its slot in between; the caller adds those up. */
#include "bytes.h"

enum { SLOTS = 1 << 14, STRIDE = 8 };

struct cell { u32 series, bucket, count; };

struct counts {
    const i64 *time;
    u32 runs;
    const i64 *first, *last, *series; /* of each run: its rows, ascending in time */
    const struct { i64 start, step, buckets; } *grid;
    struct cell *cell;
    u32 *cells;
};

/* The cell that each slot was last used for. Stale values are harmless. */
static u32 cell_of_slot[SLOTS];

KERNEL(count_times, struct counts)(struct counts *given) {
    struct counts counts = *given;
    u64 origin = counts.grid->start, step = counts.grid->step;
    u32 cells = 0, width = counts.grid->buckets | 1;
    for (u32 run = 0; run < counts.runs; run++) {
        u32 series = counts.series[run], last = counts.last[run];
        for (u32 row = counts.first[run], end; row < last; row = end) {
            u32 bucket = (counts.time[row] - origin) / step;
            u64 bucket_start = origin + bucket * step;
            end = row + 1;
            /* Short runs go row by row: their branches could not be predicted. */
            if (last - row > STRIDE) {
                while (end + STRIDE < last && counts.time[end + STRIDE] - bucket_start < step)
                    end += STRIDE;
                while (end < last && counts.time[end] - bucket_start < step)
                    end++;
            }
            u32 *at = &cell_of_slot[(series * width + bucket) % SLOTS];
            if (*at >= cells || counts.cell[*at].series != series || counts.cell[*at].bucket != bucket)
                counts.cell[*at = cells++] = (struct cell){series, bucket, 0};
            counts.cell[*at].count += end - row;
        }
    }
    *counts.cells = cells;
}
