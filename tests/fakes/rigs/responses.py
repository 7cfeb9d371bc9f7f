"""Build the API's responses for a fake store."""


def data(kind, result):
    return {"status": "success", "data": {"resultType": kind, "result": result}}
