"""A web service that resizes pictures. Who sends one gets an address, and asks there until the picture is ready.

Run it: pip install starlette uvicorn pillow; python examples/python/resize.py

    curl -i --data-binary @beach.jpg 'localhost:8000/pictures?width=300'      # 202, location: /pictures/9f3c…:0
    curl -i -o small.jpg localhost:8000/pictures/9f3c…:0                      # 202 until it is there, then 200

The address has the id of the call, so nothing is to be remembered here: with `filch up`, several of these programs can share the work, and any of
them has the answer, also after a restart.
"""

import io
import sys

import uvicorn
from starlette.applications import Starlette
from starlette.concurrency import run_in_threadpool
from starlette.responses import PlainTextResponse, Response
from starlette.routing import Route

from filch import Filch, NodeError, NoSuchJob

app = Filch(detached=True)


@app.task(requirements=["pillow"], retries=2, timeout=60)
def resize(picture, width):
    from PIL import Image, ImageOps

    image = ImageOps.exif_transpose(Image.open(io.BytesIO(picture))).convert("RGB")
    image.thumbnail((width, width))
    small = io.BytesIO()
    image.save(small, "JPEG", quality=85)
    return small.getvalue()


async def take(request):
    result = resize.delay(await request.body(), int(request.query_params.get("width", 300)))
    # In a thread, for the id is known when the call is on disk.
    place = "/pictures/" + await run_in_threadpool(lambda: result.id)
    return PlainTextResponse(place + "\n", 202, {"location": place})


def give(request):
    try:
        result = app.result(request.path_params["id"])
        if not result.ready():
            return PlainTextResponse("not yet\n", 202, {"retry-after": "1"})
    except (ValueError, NoSuchJob):
        return PlainTextResponse("no such picture\n", 404)
    except NodeError as error:  # Machines are away that may have it.
        return PlainTextResponse(f"{error}\n", 503, {"retry-after": "5"})
    error = result.get(propagate=False) if result.failed() else None
    return PlainTextResponse(f"{error}\n", 422) if error else Response(result.get(), media_type="image/jpeg")


web = Starlette(routes=[Route("/pictures", take, methods=["POST"]), Route("/pictures/{id}", give)])

if __name__ == "__main__":
    port = int(sys.argv[1]) if len(sys.argv) > 1 else 8000
    print(f"pictures go to http://localhost:{port}/pictures", flush=True)
    uvicorn.run(web, port=port, log_level="warning")
