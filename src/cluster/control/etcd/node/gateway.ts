/**
 * Transport to etcd's v3 JSON API, which etcd calls its gateway, over HTTP or HTTPS. Responses are
 * newline-delimited JSON.
 */
import { Agent as PlainAgent, type IncomingMessage, request as plainRequest } from 'node:http'
import { Agent as SecureAgent, request as secureRequest } from 'node:https'
import * as v from 'valibot'
import { Fault } from '#base/lib/fault.ts'
import type { EtcdGateway } from '#cluster/control/etcd-gateway.ts'
import { errorOf } from '#cluster/control/etcd/responses.ts'
import { createResolver, lookupOptions, type Resolve } from '#base/io/node/net/resolver.ts'
import { networkReason } from '#base/lib/network-error.ts'

const SOCKETS_MAX = 256
const DOCUMENT_BYTES_MAX = 16 * 1024 * 1024
/** How much of a response that is not from etcd's API is quoted in a message. */
const QUOTED_CHARACTERS_MAX = 200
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
    async *post(address, { path, body, needsLeader, token }, signal) {
      const agent =
        agents.get(address) ??
        (tls === undefined ? new PlainAgent(pool) : new SecureAgent({ ...pool, ...tls }))
      agents.set(address, agent)
      const headers = {
        ...(needsLeader && REQUIRE_LEADER),
        ...(token !== undefined && { authorization: token }),
      }

      try {
        const response = await new Promise<IncomingMessage>((resolve, reject) => {
          open(`${scheme}://${address}/v3/${path}`, { method: 'POST', agent, headers, signal }, resolve)
            .on('error', reject)
            .end(JSON.stringify(body))
        })
        yield* documentsOf(response, address)
      } catch (cause) {
        if (cause instanceof Fault) throw cause
        if (signal.reason instanceof Fault) throw signal.reason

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

/** Parses a response of newline-delimited JSON. */
async function* documentsOf(response: IncomingMessage, address: string): AsyncGenerator<unknown> {
  const lines = linesOf(response.setEncoding('utf8'))
  let isEmpty = true
  for await (const line of lines) {
    isEmpty = false
    const document = parseDocument(line)
    if (document === undefined) throw foreignResponse(response, await quote(line, lines), address)
    yield document
  }

  if (isEmpty && response.statusCode !== 200) throw foreignResponse(response, '', address)
}

/** Returns the document in a line, or undefined if that is neither a response nor an error of etcd's API. */
function parseDocument(line: string): unknown {
  const json = v.safeParse(v.pipe(v.string(), v.parseJson()), line)
  return json.success && errorOf(json.output)?.code !== 0 ? json.output : undefined
}

async function* linesOf(pieces: AsyncIterable<string>): AsyncGenerator<string> {
  let partialLine = ''
  for await (const piece of pieces) {
    const [first, ...others] = piece.split('\n')
    partialLine += first
    if (partialLine.length > DOCUMENT_BYTES_MAX)
      throw new Fault('net/response-too-large', `etcd response exceeds ${DOCUMENT_BYTES_MAX} bytes`)

    for (const next of others) {
      yield partialLine
      partialLine = next
    }
  }

  if (partialLine !== '') yield partialLine
}

/** Returns the beginning of a text as one line without control characters. */
async function quote(first: string, rest: AsyncIterable<string>): Promise<string> {
  let text = first
  for await (const line of rest) {
    text += ` ${line}`
    if (text.length > QUOTED_CHARACTERS_MAX) break
  }
  return text
    .slice(0, QUOTED_CHARACTERS_MAX)
    .replace(/[\s\p{C}]+/gu, ' ')
    .trim()
}

/**
 * Creates the Fault for a response from a proxy, from another program, or from the checks that precede etcd's API.
 * Another member may work, so the member counts as unreachable, unless it objects to this client's certificate.
 */
function foreignResponse({ statusCode: status }: IncomingMessage, text: string, address: string): Fault {
  const message = `etcd at ${address} responded with HTTP ${status}${text && `: ${text}`}`
  const detail = { address, status }

  if (text.includes('CommonName')) {
    const remedy =
      'with authentication enabled, use a client certificate without a common name, and set ETCDCTL_USER'
    return new Fault('control/etcd', `${message}: ${remedy}`, detail)
  }

  const remedy = status === 404 ? ": use etcd's client port, and run it with --enable-grpc-gateway" : ''
  return new Fault('net/unreachable', message + remedy, detail)
}
