/**
 * Checks `--client` with one `eth_chainId` request and explains the most likely mistake. Without this check,
 * a master would retry a wrong address forever.
 */
import { globSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { createSocketClient } from '#service/runtime/client-address.ts'
import { httpRequest } from '#service/runtime/ports/http-request.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { redactUrl } from '#base/lib/url-format.ts'

const TIMEOUT_MS = 5_000
const RESPONSE_BYTES_MAX = 65_536
const REQUEST = JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'eth_chainId', params: [] })
/** Requests only the header of block 0, because geth prunes the body with its old history. */
const GENESIS_REQUEST = JSON.stringify({
  jsonrpc: '2.0',
  id: 1,
  method: 'eth_getHeaderByNumber',
  params: ['0x0'],
})

/** The result of an `eth_chainId` request. It is `ok` without a chain ID if the node returned an error or null. */
type Outcome =
  | { readonly kind: 'ok'; readonly chainId?: bigint }
  | { readonly kind: 'notJsonRpc'; readonly status: number | undefined }
  | { readonly kind: 'timeout' }
  | { readonly kind: 'failed'; readonly reason: string }

/**
 * Verifies that a node responds at `url`, which is `ipc:PATH`, or a ws(s):// or http(s):// URL.
 * @throws Fault options/invalid, with the most likely mistake
 */
export async function requireClient(url: string, timeoutMs = TIMEOUT_MS): Promise<void> {
  const problem = url.startsWith('ipc:') ? await checkSocket(url, timeoutMs) : await checkPort(url, timeoutMs)
  if (problem !== undefined) throw new Fault('options/invalid', `--client ${redactUrl(url)} ${problem}`)
}

/** Returns the chain ID of the node at `url`, or undefined if it does not report one. */
export async function fetchChainId(url: string): Promise<bigint | undefined> {
  const outcome = await requestChainId(url, TIMEOUT_MS)
  return outcome.kind === 'ok' ? outcome.chainId : undefined
}

/** Returns the hash of block 0 of the node at `url`, or undefined if it does not report one. */
export async function fetchGenesisHash(url: string): Promise<string | undefined> {
  try {
    const text = url.startsWith('http')
      ? (await httpRequest(url, { body: GENESIS_REQUEST, timeoutMs: TIMEOUT_MS })).text
      : await requestOverSocket(url, GENESIS_REQUEST, TIMEOUT_MS)
    const hash: unknown = JSON.parse(text)?.result?.hash
    return typeof hash === 'string' ? hash : undefined
  } catch {
    return undefined // the hash is optional, because the chain ID also identifies the chain
  }
}

/** Returns what is wrong with an `ipc:` address, or undefined if a node responds there. */
async function checkSocket(url: string, timeoutMs: number): Promise<string | undefined> {
  const path = url.slice('ipc:'.length)
  const remedy = 'start the node and use the IPC path that it logs, or use a URL'

  try {
    if (statSync(path).isSocket()) return explain(await requestChainId(url, timeoutMs))
  } catch (error) {
    const isHidden = (error as NodeJS.ErrnoException).code === 'EACCES'
    return isHidden ? "is not accessible: run this command as the node's user" : `does not exist: ${remedy}`
  }

  // The path exists, but is no socket. It may be the node's data directory, so look for a socket inside it.
  const [inside] = globSync('*.ipc', { cwd: path })
  return `is not a socket: ${inside === undefined ? remedy : `use ${join(path, inside)}`}`
}

/** Returns what is wrong with an HTTP or WebSocket URL, or undefined if a node responds there. */
async function checkPort(url: string, timeoutMs: number): Promise<string | undefined> {
  const outcome = await requestChainId(url, timeoutMs)
  if (outcome.kind !== 'failed' && outcome.kind !== 'notJsonRpc') return explain(outcome)

  // Try the other protocol on the same port, because the URL may only have the wrong scheme.
  const isWebSocket = url.startsWith('ws')
  const otherUrl = isWebSocket ? url.replace(/^ws/, 'http') : url.replace(/^http/, 'ws')
  const other = await requestChainId(otherUrl, timeoutMs)
  if (other.kind === 'ok')
    return `serves only ${isWebSocket ? 'HTTP' : 'WebSocket'}: use ${redactUrl(otherUrl)}`

  // Prefer the outcome of the HTTP request, because its status is more informative than a failed WebSocket upgrade.
  return explain(isWebSocket && other.kind === 'notJsonRpc' ? other : outcome)
}

/** Describes a failed outcome and its remedy. Returns undefined for `ok`. */
function explain(outcome: Outcome): string | undefined {
  switch (outcome.kind) {
    case 'ok':
      return undefined
    case 'timeout':
      return 'timed out on eth_chainId: check the address, and that the node is responsive'
    case 'failed':
      return `is unreachable: ${outcome.reason}; start the node, or correct the address`
    case 'notJsonRpc':
      if (outcome.status === 401)
        return "requires authentication (HTTP 401), as the Engine API on port 8551 does: use the node's IPC socket or JSON-RPC port (8545 or 8546), or check the credentials in the URL"
      if (outcome.status === 403)
        return 'denies access (HTTP 403): allow this host name in the node (--http.vhosts of geth and Erigon, --host-allowlist of Besu), or check the credentials in the URL'
      if (outcome.status === 429)
        return 'is rate-limited (HTTP 429): a master makes many calls, so exempt it from the limit'
      if (outcome.status !== undefined && [502, 503, 504].includes(outcome.status))
        return `is a proxy that cannot reach its backend (HTTP ${outcome.status}): start the node, or connect to it directly`
      return `does not serve JSON-RPC${outcome.status === undefined ? '' : ` (HTTP ${outcome.status})`}: use the node's IPC socket or JSON-RPC port`
  }
}

async function requestChainId(url: string, timeoutMs: number): Promise<Outcome> {
  const startedMs = performance.now()
  try {
    if (!url.startsWith('http')) return outcomeOf(await requestOverSocket(url, REQUEST, timeoutMs), undefined)

    const { status, text } = await httpRequest(url, { body: REQUEST, timeoutMs })
    const isDenied = status === 401 || status === 403 || status === 429
    return isDenied ? { kind: 'notJsonRpc', status } : outcomeOf(text, status)
  } catch (error) {
    // Recognise a timeout by the elapsed time, with a margin because timers may fire a little early.
    if (performance.now() - startedMs > 0.9 * timeoutMs) return { kind: 'timeout' }

    // Keep only the reason from the message of a WebSocket or IPC error, which begins with the address.
    return { kind: 'failed', reason: messageOf(error).replace(/^.*? cannot be (reached|opened): /, '') }
  }
}

/** Sends one request over WebSocket or IPC. Returns the response, or an empty string if the connection is lost. */
async function requestOverSocket(url: string, request: string, timeoutMs: number): Promise<string> {
  const connection = await createSocketClient().connect(url, {
    timeoutMs,
    messageBytesMax: RESPONSE_BYTES_MAX,
  })

  const { promise, resolve, reject } = Promise.withResolvers<string>()
  const timer = setTimeout(() => reject(new Error('timed out')), timeoutMs)
  connection.onLost(() => resolve(''))
  connection.onMessage(resolve)
  connection.send(request)

  try {
    return await promise
  } finally {
    clearTimeout(timer)
    connection.close()
  }
}

/** Classifies the body of a response to `eth_chainId`. */
function outcomeOf(text: string, status: number | undefined): Outcome {
  let response: { result?: unknown; error?: { message?: unknown } } | null
  try {
    response = JSON.parse(text)
  } catch {
    return { kind: 'notJsonRpc', status }
  }

  if (typeof response?.result === 'string' && /^0x[\da-f]+$/i.test(response.result))
    return { kind: 'ok', chainId: BigInt(response.result) }

  // Accept an error or null, because it is valid JSON-RPC. `requireMethods` later finds out whether the node lacks the
  // method or is still starting.
  const isRefusal = typeof response?.error?.message === 'string' || response?.result === null
  return isRefusal ? { kind: 'ok' } : { kind: 'notJsonRpc', status }
}
