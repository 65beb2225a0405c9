/**
 * Transport to etcd's v3 JSON API, which etcd calls its gateway, over HTTP or HTTPS. Responses are
 * newline-delimited JSON.
 */
import { Agent as PlainAgent, type IncomingMessage, request as plainRequest } from 'node:http'
import { Agent as SecureAgent, request as secureRequest } from 'node:https'
import { Fault } from '#base/lib/fault.ts'
import type { EtcdGateway } from '#cluster/control/etcd-gateway.ts'
import { createResolver, lookupOptions, type Resolve } from '#base/io/node/net/resolver.ts'
import { networkReason } from '#base/lib/network-error.ts'

const SOCKETS_MAX = 256
const DOCUMENT_BYTES_MAX = 16 * 1024 * 1024
/** The header that `WithRequireLeader` of etcd's own client sets, as the JSON gateway expects it. */
const REQUIRE_LEADER = { 'grpc-metadata-hasleader': 'true' }

/**
 * Creates an HTTP transport to etcd with a pool of keep-alive connections.
 *
 * @param tls PEM strings, or undefined for plain HTTP. Without `ca`, the system's certificate authorities are
 *   trusted.
 */
export function createEtcdGateway(
  tls?: Record<'ca' | 'cert' | 'key', string | undefined>,
  resolver: Resolve = createResolver(),
): EtcdGateway {
  const pool = { keepAlive: true, maxSockets: SOCKETS_MAX, ...lookupOptions(resolver) }
  const agents = new Map<string, PlainAgent>()

  const open = tls === undefined ? plainRequest : secureRequest
  const scheme = tls === undefined ? 'http' : 'https'

  return {
    async *post(address, { path, body, needsLeader }, signal) {
      const agent =
        agents.get(address) ??
        (tls === undefined ? new PlainAgent(pool) : new SecureAgent({ ...pool, ...tls }))
      agents.set(address, agent)
      const headers = needsLeader ? REQUIRE_LEADER : {}

      try {
        const response = await new Promise<IncomingMessage>((resolve, reject) => {
          open(`${scheme}://${address}/v3/${path}`, { method: 'POST', agent, headers, signal }, resolve)
            .on('error', reject)
            .end(JSON.stringify(body))
        })
        yield* documentsOf(response.setEncoding('utf8'))
      } catch (cause) {
        if (cause instanceof Fault) throw cause

        // Close the idle connections too, because they may also be dead, and a new connection resolves the
        // name again.
        for (const socket of Object.values(agent.freeSockets).flat()) socket?.destroy()

        const reason = signal.aborted ? 'request timed out' : networkReason(cause)
        throw new Fault(
          'net/unreachable',
          `etcd at ${address} cannot be reached: ${reason}`,
          { address },
          { cause },
        )
      }
    },
    close() {
      for (const agent of agents.values()) agent.destroy()
    },
  }
}

/** Parses a stream of newline-delimited JSON. */
async function* documentsOf(pieces: AsyncIterable<string>): AsyncGenerator<unknown> {
  let partialLine = ''
  for await (const piece of pieces) {
    const [first, ...others] = piece.split('\n')
    partialLine += first
    if (partialLine.length > DOCUMENT_BYTES_MAX)
      throw new Fault('net/response-too-large', `etcd response exceeds ${DOCUMENT_BYTES_MAX} bytes`)

    for (const next of others) {
      yield JSON.parse(partialLine)
      partialLine = next
    }
  }

  if (partialLine !== '') yield JSON.parse(partialLine)
}
