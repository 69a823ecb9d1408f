# SPDX-License-Identifier: Apache-2.0
# otlp_collector.py PORT: receive OTLP/HTTP requests, validate them with the
# official schema, and print each span as a line of JSON with its attributes and
# those of its resource. Times are in microseconds. Violations go to standard
# error.
import http.server
import json
import sys

from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from opentelemetry.proto.trace.v1.trace_pb2 import Span


def attributes(message):
    return {a.key: getattr(a.value, a.value.WhichOneof("value")) for a in message.attributes}


def decode(body):
    request = ExportTraceServiceRequest.FromString(body)
    request.DiscardUnknownFields()
    assert request.SerializeToString() == body, "unknown or misencoded fields"
    for resource in request.resource_spans:
        for scope in resource.scope_spans:
            for s in scope.spans:
                assert len(s.trace_id) == 16 and any(s.trace_id), s
                assert len(s.span_id) == 8 and any(s.span_id), s
                assert len(s.parent_span_id) in (0, 8), s
                assert 0 < s.start_time_unix_nano <= s.end_time_unix_nano, s
                yield {"name": s.name, "trace": s.trace_id.hex(), "id": s.span_id.hex(),
                       "parent": s.parent_span_id.hex(), "state": s.trace_state,
                       "kind": Span.SpanKind.Name(s.kind), "status": s.status.code,
                       "start": s.start_time_unix_nano // 1000,
                       "end": s.end_time_unix_nano // 1000,
                       **attributes(resource.resource), **attributes(s)}


class Collector(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        assert self.path == "/v1/traces", self.path
        assert self.headers["Content-Type"] == "application/x-protobuf", self.headers
        for span in decode(self.rfile.read(int(self.headers["Content-Length"]))):
            print(json.dumps(span), flush=True)
        self.send_response(200)
        self.send_header("Content-Type", "application/x-protobuf")
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


http.server.HTTPServer(("127.0.0.1", int(sys.argv[1])), Collector).serve_forever()
