/** Creates the HTTP server that every command uses. */
import { createContentCoder } from '#base/io/node/compress/content-coder.ts'
import { httpLimits } from '#base/io/node/http/limits.ts'
import { memoryLimitBytes } from '#base/io/node/memory/memory.ts'
import { openFilesMax } from '#base/io/node/process/usage.ts'
import { type CompressionOptions, compressResponses } from '#base/io/net/content-coding.ts'
import type { HttpServer } from '#base/io/net/http.ts'
import { type ConnectionSource, createHttpServer } from '#base/io/node/http/server.ts'
import { protectListener } from './cross-origin.ts'
import { type OwnNameSettings, withExternalHttp } from './own-name.ts'

/** Maximum number of responses being compressed at once, four of them in parallel. Further ones wait. */
const COMPRESSIONS_MAX = 32
/** The most bytes of responses that wait for that before new requests do, unless the memory budget is smaller. */
const QUEUED_BYTES_MAX = 64 * 1024 * 1024
/** Smaller responses are not compressed, because the fixed cost of 100 µs would save little. */
const COMPRESSION_BYTES_MIN = 16_384
/** The memory limit that one connection needs, of which an idle one takes only a few percent. */
const CONNECTION_BYTES = 256 * 1024

export interface HttpSettings extends OwnNameSettings {
  readonly vhosts?: readonly string[]
  readonly memoryMaxBytes?: number | undefined
  /** Overrides the default connection limit, for a role that must hold fewer. */
  readonly httpConnectionsMax?: number
  /**
   * Set in one of `count` RPC threads that serve a port together. They divide the connection limits
   * among them, and get their connections from `source`.
   */
  readonly httpWorker?: { readonly count: number; readonly source: ConnectionSource }
}

/** Creates an HTTP server that checks `Host` and `Origin`, and compresses large responses. */
export function httpServerFor(settings: HttpSettings): HttpServer {
  const { httpConnectionsMax = connectionsFor(settings), httpWorker, vhosts = [] } = settings
  const shareOf = (limit: number): number => Math.ceil(limit / (httpWorker?.count ?? 1))

  // Keep some file descriptors free. Without them, the OS drops new connections and no link to a member can
  // be opened.
  const connectionsMax = shareOf(Math.min(httpConnectionsMax, Math.floor(0.9 * openFilesMax())))
  const server = createHttpServer(
    {
      connectionsMax,
      newConnectionsMax: shareOf(Math.max(httpLimits.newConnectionsMax.value, httpConnectionsMax / 2)),
      silentConnectionsMax: shareOf(httpLimits.silentConnectionsMax.value),
    },
    httpWorker?.source,
  )

  const guarded: HttpServer = {
    listen: async (options, handler) =>
      server.listen(
        await protectListener(options, vhosts),
        compressResponses(handler, compressionFor(options)),
      ),
  }
  return httpWorker === undefined ? withExternalHttp(guarded, settings) : guarded
}

function compressionFor({ gate, budget }: Parameters<HttpServer['listen']>[0]): CompressionOptions {
  return {
    coder: createContentCoder(),
    bytesMin: COMPRESSION_BYTES_MIN,
    concurrencyMax: COMPRESSIONS_MAX,
    queuedBytesMax: Math.min(QUEUED_BYTES_MAX, budget?.retainedBytesMax ?? Infinity),
    callerKeyOf: (head) => gate?.callerKeyOf?.(head),
  }
}

/** Returns the number of connections for which there is memory, but at least the default limit. */
function connectionsFor({ memoryMaxBytes }: HttpSettings): number {
  return Math.max(httpLimits.connectionsMax.value, memoryLimitBytes(memoryMaxBytes) / CONNECTION_BYTES)
}
