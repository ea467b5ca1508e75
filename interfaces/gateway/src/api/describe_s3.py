"""Prints the operations of botocore's S3 model as JSON, each with all that a request can state."""

import json

import botocore.session


def elements(name, shape):
    """Yields the path of each XML element that a member can have."""
    if shape.type_name == "list":
        if shape.serialization.get("flattened"):
            yield from elements(name, shape.member)
        else:
            item = shape.member.serialization.get("name", "member")
            yield from ([name, *path] for path in elements(item, shape.member))
        return
    yield [name]
    for key, member in getattr(shape, "members", {}).items():
        if not member.serialization.get("xmlAttribute"):
            yield from ([name, *path] for path in elements(member.serialization.get("name", key), member))


def describe(operation):
    members, shape = [], operation.input_shape
    for key, member in shape.members.items() if shape else []:
        place, name = member.serialization.get("location"), member.serialization.get("name", key)
        if place in ("header", "headers", "querystring"):
            name = name if place == "querystring" else name.lower() + ("any" if place == "headers" else "")
            members.append({"place": place.rstrip("s"), "name": name, "is_required": key in shape.required_members})
        elif place is None and member.type_name == "structure":
            members += [{"place": "xml", "name": "/".join(path), "is_required": False} for path in elements(name, member)]
    return {"name": operation.name, "method": operation.http["method"], "uri": operation.http["requestUri"], "members": members}


model = botocore.session.get_session().get_service_model("s3")
print(json.dumps([describe(model.operation_model(name)) for name in model.operation_names]))
