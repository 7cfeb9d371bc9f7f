"""The units of time. Only the client, which is also installed alone, has its own."""

HOUR_S = 3_600
DAY_S = 24 * HOUR_S

NS_PER_MS = 1_000_000
NS_PER_S = 1_000 * NS_PER_MS
MINUTE_NS = 60 * NS_PER_S
HOUR_NS = HOUR_S * NS_PER_S
DAY_NS = DAY_S * NS_PER_S
