"""Push bodies in the form in which the routes pass them to a distributor."""

from loki_py.api.http.bodies import BodyReservation, BytesInFlight
from loki_py.api.push.bodies import PushBody, PushCaps

DECODED_MAX = 16 << 20


def push_body_of(data, decoder, *, caps=None, content_type="application/json", **more):
    caps = caps or PushCaps(DECODED_MAX, DECODED_MAX, BytesInFlight(8 * DECODED_MAX))
    arguments = {"content_type": content_type, **more}
    return PushBody(data, decoder, arguments, caps, BodyReservation(caps.inflight, "t"))
