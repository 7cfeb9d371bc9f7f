"""Shared by the OpenTelemetry programs: logs the messages of standard input."""

import json
import sys
import time

from opentelemetry.logs import LogRecord, SeverityNumber
from opentelemetry.sdk.logs import LoggerProvider
from opentelemetry.sdk.logs.export import BatchLogRecordProcessor
from opentelemetry.sdk.resources import Resource
from opentelemetry.trace import NonRecordingSpan, SpanContext, set_span_in_context


def log_through(exporter, app):
    provider = LoggerProvider(
        resource=Resource.create({"service.name": app, "team.name": "checkout"})
    )
    provider.add_log_record_processor(BatchLogRecordProcessor(exporter))
    logger = provider.get_logger("shop.cart", "1.2.3")
    for number, message in enumerate(json.load(sys.stdin)):
        is_odd = number % 2
        span = SpanContext(0xABC0 + number, 0xDE0 + number, is_remote=False)
        logger.emit(
            LogRecord(
                timestamp=time.time_ns(),
                context=set_span_in_context(NonRecordingSpan(span)),
                severity_number=SeverityNumber.WARN if is_odd else SeverityNumber.INFO,
                severity_text="WARN" if is_odd else "INFO",
                body=message,
                attributes={"number": number, "cart.size": 3},
            )
        )
    provider.shutdown()
