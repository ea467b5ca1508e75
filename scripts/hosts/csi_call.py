"""Calls one method of a CSI driver, and prints the response as JSON.

Usage: csi_call.py SOCKET SERVICE METHOD REQUEST

REQUEST is in the text format of Protocol Buffers. The caller compiles csi.proto first.
"""

import sys

import csi_pb2
import grpc
from google.protobuf import json_format, text_format

TIMEOUT_S = 60

socket, service, method_name, request_text = sys.argv[1:]
method = csi_pb2.DESCRIPTOR.services_by_name[service].methods_by_name[method_name]
request_type = getattr(csi_pb2, method.input_type.name)
response_type = getattr(csi_pb2, method.output_type.name)

# The default authority is the socket's path, which is not a valid host name.
channel = grpc.insecure_channel(f"unix:{socket}", [("grpc.default_authority", "localhost")])
call = channel.unary_unary(
    f"/csi.v1.{service}/{method_name}", request_type.SerializeToString, response_type.FromString
)

request = text_format.Parse(request_text, request_type())
try:
    print(json_format.MessageToJson(call(request, timeout=TIMEOUT_S, wait_for_ready=True)))
except grpc.RpcError as error:
    sys.exit(f"{method_name}: {error.code().name}: {error.details()}")
