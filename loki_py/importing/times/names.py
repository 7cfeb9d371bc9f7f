"""The names of months, weekdays and time zones that timestamps may contain."""

from collections import defaultdict
from collections.abc import Mapping
from datetime import timedelta, timezone, tzinfo
from zoneinfo import ZoneInfo

_ABBREVIATION_CHARS_MIN = 3

_MONTHS_BY_LANGUAGE = {
    "en": "january february march april may june july august september october "
    "november december",
    "de": "januar/jänner februar märz/mrz/maerz april mai juni juli august september "
    "oktober november dezember",
    "fr": "janvier février/fevrier mars avril mai juin juillet août/aout septembre "
    "octobre novembre décembre",
    "es": "enero febrero marzo abril mayo junio julio agosto septiembre octubre "
    "noviembre diciembre",
    "it": "gennaio febbraio marzo aprile maggio giugno luglio agosto settembre ottobre "
    "novembre dicembre",
    "pt": "janeiro fevereiro março abril maio junho julho agosto setembro outubro "
    "novembro dezembro",
    "nl": "januari februari maart/mrt april mei juni juli augustus september oktober "
    "november december",
    "da, no, sv": "januar februar marts april maj juni juli augusti september oktober "
    "november desember",
    "pl": "stycznia lutego marca kwietnia maja czerwca lipca sierpnia września "
    "października listopada grudnia",
    "tr": "ocak şubat mart nisan mayıs haziran temmuz ağustos eylül ekim kasım aralık",  # noqa: RUF001
    "ru": "января февраля марта апреля мая/май июня/июнь июля/июль августа сентября "
    "октября/октябрь ноября декабря",
    "zh": "一月 二月 三月 四月 五月 六月 七月 八月 九月 十月 十一月 十二月",
}


def _months_by_abbreviation() -> dict[str, int]:
    """Map each name, and each of its beginnings that fits one month, to that month."""
    months = defaultdict(set)
    for names in _MONTHS_BY_LANGUAGE.values():
        for month, spellings in enumerate(names.split(), start=1):
            for name in (*spellings.split("/"), f"{month}月", f"{month}월"):
                for size in range(
                    min(_ABBREVIATION_CHARS_MIN, len(name)), len(name) + 1
                ):
                    months[name[:size]].add(month)
    return {name: found.pop() for name, found in months.items() if len(found) == 1}


MONTHS: Mapping[str, int] = _months_by_abbreviation()
"""The number of each month, by its name or abbreviation in lower case."""

OTHER_WEEKDAYS = (
    "mo|di|mi|do|fr|sa|so|lun|mar|mer|jeu|ven|sam|dim|mié|jue|vie|sáb|dom|gio|sab|seg|"
    "ter|qua|qui|sex|ma|wo|vr|za|zo|mån|man|tis|tir|ons|tor|fre|lör|lør|sön|søn|"
    "пн|вт|ср|чт|пт|сб|вс"  # noqa: RUF001
)
"""A regex of the abbreviated weekdays of other languages than English."""

_ZONES_BY_HOURS = {
    -10: "HST", -9: "AKST HDT", -8: "AKDT PST", -7: "MST PDT", -6: "MDT",
    -5: "CDT COT EST PET", -4: "EDT", -3.5: "NST", -3: "ADT ART BRT", -2.5: "NDT",
    -2: "BRST", 0: "GMT UT UTC WET Z", 1: "BST CET MET MEZ WAT WEST",
    2: "CAT CEST EET MESZ MEST SAST", 3: "EAT EEST IDT TRT", 5: "PKT", 5.75: "NPT",
    7: "ICT WIB", 8: "AWST HKT MYT PHT PRC SGT WITA", 9: "JST KST WIT", 9.5: "ACST",
    10: "AEST", 10.5: "ACDT", 11: "AEDT", 12: "NZST", 13: "NZDT",
}  # fmt: skip

_ZONES = {
    name: timezone(timedelta(hours=hours))
    for hours, names in _ZONES_BY_HOURS.items()
    for name in names.split()
}
_CHANGING_ZONES = {"MSK": "Europe/Moscow"}
"""Abbreviations whose offset has changed over the years."""

AMBIGUOUS_ZONES = {
    "CST": "America/Chicago or Asia/Shanghai",
    "IST": "Asia/Kolkata, Europe/Dublin or Asia/Jerusalem",
    "AST": "America/Halifax or Asia/Riyadh",
}
"""Abbreviations that several widely used zones share, with those zones."""

ZONE_ABBREVIATIONS = frozenset({*_ZONES, *_CHANGING_ZONES, *AMBIGUOUS_ZONES})


def zone_named(name: str) -> tzinfo | None:
    """Return the zone of `CET` or `Europe/Berlin`; None if unknown or ambiguous."""
    key = _CHANGING_ZONES.get(name, name)
    try:
        return ZoneInfo(key) if "/" in key else _ZONES.get(name)
    except KeyError, ValueError, OSError:
        return None
