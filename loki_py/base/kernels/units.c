/* Parse strings such as `12.5ms` as a number times its unit (logql/stages/conversions.py). */
#include "bytes.h"

enum { WHOLE_DIGITS_MAX = 7 };

struct scaled {
    u32 count;
    const struct view *view;
    u32 units;
    const u64 *unit; /* the text of each unit, padded with zeros to 8 bytes */
    const double *scale;
    double *value; /* NaN unless the string is digits, an optional fraction and a unit */
};

static inline u32 read_digits(const struct view *view, u32 at, u64 *number) {
    for (; at < view->size && (u8)(view->text[at] - '0') <= 9; at++)
        *number = *number * 10 + (view->text[at] - '0');
    return at;
}

static double value_of(const struct scaled *scaled, const struct view *view) {
    static const double POWERS[] = {1, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10};
    const double none = __builtin_nan("");
    if (view->size > INLINE_BYTES)
        return none;
    u64 number = 0, unit;
    u32 whole = read_digits(view, 0, &number), end = whole, fraction = 0;
    if (whole < view->size && view->text[whole] == '.') {
        end = read_digits(view, whole + 1, &number);
        fraction = end - whole - 1;
        if (!fraction || whole > WHOLE_DIGITS_MAX)
            return none;
    }
    if (!whole || view->size - end >= sizeof unit || !view->text[view->size - 1])
        return none;
    __builtin_memcpy(&unit, view->text + end, sizeof unit);
    unit &= (1ull << 8 * (view->size - end)) - 1;
    for (u32 i = 0; i < scaled->units; i++)
        if (scaled->unit[i] == unit)
            return (i64)number / POWERS[fraction] * scaled->scale[i];
    return none;
}

KERNEL(scale_numbers, struct scaled)(struct scaled *scaled) {
    for (u32 row = 0; row < scaled->count; row++)
        scaled->value[row] = value_of(scaled, scaled->view + row);
}
