"""Sends HTTP/1.1 requests over a pool."""

import asyncio
from typing import NamedTuple

from .hosts import Host
from .pool import Pool


class Response(NamedTuple):
    status: int
    headers: dict[str, str]
    body: bytes


async def read_line(reader: asyncio.StreamReader) -> str:
    line = await reader.readuntil(b"\r\n")
    return line[:-2].decode()


async def read_headers(reader: asyncio.StreamReader) -> dict[str, str]:
    headers = {}
    while line := await read_line(reader):
        name, _, value = line.partition(":")
        headers[name.lower()] = value.strip()
    return headers


async def read_chunks(reader: asyncio.StreamReader) -> bytes:
    body = b""
    while size := int(await read_line(reader), 16):
        body += await reader.readexactly(size)
        await read_line(reader)
    await read_headers(reader)
    return body


async def read_response(reader: asyncio.StreamReader) -> Response:
    status_line = await read_line(reader)
    headers = await read_headers(reader)
    if headers.get("transfer-encoding") == "chunked":
        body = await read_chunks(reader)
    else:
        body = await reader.readexactly(int(headers.get("content-length", 0)))
    return Response(int(status_line.split()[1]), headers, body)


class HttpPool(Pool):
    async def request(self, method: str, path: str, body: str = "") -> Response:
        request = f"{method} {path} HTTP/1.1\r\nHost: bench\r\nContent-Length: {len(body)}\r\n\r\n{body}"
        return await self.exchange(request.encode(), read_response)


def responds_with_200(host: Host, port: int) -> bool:
    pool = HttpPool(host, port)
    response = pool.run_and_close(pool.request("GET", "/"))
    return response.status == 200
