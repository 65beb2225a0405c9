/**
 * HTTP API of the control store: `POST /NAME` with a JSON object (docs/internals/control-store.md). Any
 * member serves requests. A follower forwards a write to the leader, and never retries it. The store
 * recognizes a repeated write only by its session and sequence number, so a write without them could take
 * effect twice.
 */
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { controlLimits } from '#cluster/control/client/limits.ts'
import {
  checkCommand,
  checkPut,
  checkRequest,
  type Outcome,
  type ErrorReply,
  errorReply,
  type Reply,
  type ControlRequest,
} from '#cluster/control/client/requests.ts'
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import type { HttpGate, HttpHandler, HttpHead, HttpRequest, HttpResponse } from '#base/io/net/http.ts'
import { NO_MEMBER } from '#cluster/control/raft/membership.ts'
import type { Driver } from '#cluster/control/server/member/driver.ts'
import { effectiveLimit, type Responder, BUSY } from '#cluster/control/server/member/member.ts'
import { isSameProof } from '#cluster/net/handshake-codec.ts'
import type { RenderMetrics } from '#base/io/meter.ts'
import { metricsResponse } from '#base/telemetry/metrics/endpoints.ts'
import { handleRequest } from './handler.ts'

/** The paths that name a `ControlRequest`. */
const REQUESTS = ['get', 'list', 'changes', 'run', 'members']
/** The paths that name a single command, which is wrapped in a `run` request. */
const COMMANDS = ['set', 'delete', 'write', 'grant', 'renew', 'revoke', 'open']
/** Memory that each open request is assumed to take, in addition to its body. */
const REQUEST_BYTES = 2 * 1024
/** Size above which a response counts against the memory budget. */
const LARGE_RESPONSE_BYTES = 4 * REQUEST_BYTES
/** Memory budget of open HTTP requests and their responses. Further requests fail with `control/busy`. */
const HELD_BYTES_MAX = 2 * 1024 * 1024
/** Timeout of a write that is forwarded to the leader, in election timeouts. */
const FORWARD_ELECTIONS_MAX = 20

const JSON_TYPE = { 'content-type': 'application/json' }
const OUTCOME_STATUS = { done: 200, conflict: 409, noLease: 409, full: 507 } satisfies Record<
  Outcome['kind'],
  number
>
const ERROR_STATUS: Partial<Record<FaultCode, number>> = {
  'control/invalid': 400,
  'control/too-many': 400,
  'control/token': 401,
  'control/session': 409,
  'control/too-old': 410,
  'control/store-mismatch': 409,
}

export interface HttpDeps {
  /** Bearer token that every POST must carry. */
  readonly token: string | undefined
  /**
   * Called with the body size of each authorized request, so that the process can schedule the garbage
   * collection of its buffers.
   */
  readonly onRequestBytes: (bytes: number) => void
  readonly metrics: RenderMetrics
}

/**
 * Creates a member's HTTP API.
 *
 * @returns `gate`, which checks authorization and the memory budget before a body is read, and `handle`,
 *   which serves the request.
 */
export function createControlHttp(driver: Driver, deps: HttpDeps): { gate: HttpGate; handle: HttpHandler } {
  const expected = deps.token === undefined ? undefined : keccak256(utf8(`Bearer ${deps.token}`))
  const busy = errorResponse(BUSY)
  let heldBytes = 0

  const enter = (head: HttpHead): HttpResponse<string> | undefined => {
    const { authorization = '' } = head.headers
    const bytes = bytesOf(head)

    // Always admit a GET without a body, which is a health check or a scrape of the metrics.
    const hasBody = bytes > REQUEST_BYTES
    if (head.method !== 'GET' || hasBody) {
      if (expected && !isSameProof(expected, keccak256(utf8(authorization))))
        return errorResponse(
          errorReply(
            'control/token',
            'send "Authorization: Bearer TOKEN" with the token in --control-token-file',
          ),
        )

      deps.onRequestBytes(bytes - REQUEST_BYTES)
      if (heldBytes > effectiveLimit(driver.member, HELD_BYTES_MAX)) return busy
    }

    heldBytes += bytes
    return undefined
  }

  /**
   * Counts a large response against the memory budget until the caller has read it, or replaces it with
   * `busy` if more than twice the budget is in use. Responses to writes are never that large.
   */
  const chargeToBudget = (response: HttpResponse<string>): HttpResponse => {
    const { length } = response.body
    if (length <= LARGE_RESPONSE_BYTES) return response
    if (heldBytes > 2 * HELD_BYTES_MAX) return busy

    heldBytes += length
    return {
      ...response,
      taken() {
        heldBytes -= length
      },
    }
  }

  return {
    gate: {
      enter,
      left(head) {
        heldBytes -= bytesOf(head)
      },
    },

    handle(request) {
      if (request.method !== 'POST') return handleGet(request.target, driver, deps)

      // Return a synchronous response directly, and create a promise only if the response comes later.
      let response: HttpResponse | undefined
      let respond = (result: HttpResponse): void => {
        response = result
      }
      handlePost(driver, request, (result) => respond(chargeToBudget(result)))
      if (response !== undefined) return response

      return new Promise((resolve) => {
        respond = resolve
      })
    },
  }
}

/**
 * Returns the memory that a request counts against the budget. A body of unknown length counts as the
 * largest.
 */
function bytesOf({ headers }: HttpHead): number {
  const bodyMax = controlLimits.controlRequestBytesMax.value
  if (headers['transfer-encoding'] !== undefined) return REQUEST_BYTES + bodyMax
  return REQUEST_BYTES + Math.min(Number(headers['content-length'] ?? 0), bodyMax)
}

function handleGet(
  target: string,
  { member }: Driver,
  { metrics }: HttpDeps,
): HttpResponse | Promise<HttpResponse> {
  if (target === '/metrics') return metricsResponse(metrics)
  if (target === '/live') return json(200, {})
  const { leader } = member.raft
  if (target === '/ready') return json(leader === NO_MEMBER ? 503 : 200, { leader })
  return json(404, errorReply('control/invalid', usage()))
}

/**
 * Serves a POST locally, unless it is a write and another member is the leader: then it forwards the write.
 */
function handlePost(
  driver: Driver,
  { target, body }: HttpRequest,
  respond: (response: HttpResponse<string>) => void,
): void {
  const name = target.slice(1)
  let request: ControlRequest
  try {
    request = requestOf(name, fieldsOf(body))
  } catch (error) {
    if (!(error instanceof Fault)) throw error
    return respond(errorResponse(errorReply(error.code, error.message)))
  }

  const onReply: Responder = (reply) => respond(responseOf(name, reply))
  const { raft, settings } = driver.member
  const leader = raft.role.kind === 'leader' ? undefined : driver.peers.addressOf(raft.leader)
  if (request.kind !== 'run' || leader === undefined) return handleRequest(driver, request, onReply)

  driver.peers.pool
    .request(leader, request, FORWARD_ELECTIONS_MAX * settings.electionMs)
    .then(onReply, ({ code, message }: Fault) => onReply(errorReply(code, message)))
}

function fieldsOf(body: Uint8Array): Record<string, unknown> {
  try {
    return body.length === 0 ? {} : (JSON.parse(fromUtf8(body)) ?? {})
  } catch (cause) {
    throw new Fault('control/invalid', 'the body is not JSON', {}, { cause })
  }
}

/** Builds and validates the request for the path `/kind`. @throws Fault control/invalid */
function requestOf(kind: string, fields: Record<string, unknown>): ControlRequest {
  if (typeof fields !== 'object' || Array.isArray(fields)) throw new Fault('control/invalid', usage())
  if (REQUESTS.includes(kind)) return checkRequest(Object.assign(fields, { kind }))
  if (!COMMANDS.includes(kind)) throw new Fault('control/invalid', usage())

  if (kind === 'delete') fields['value'] = null
  const command = kind === 'set' || kind === 'delete' ? checkPut(fields) : checkCommand({ ...fields, kind })
  return { kind: 'run', commands: [command] }
}

function responseOf(name: string, reply: Reply): HttpResponse<string> {
  if ('error' in reply) return errorResponse(reply)
  if (!COMMANDS.includes(name)) return json(200, reply)

  const [outcome] = reply as readonly [Outcome]
  if (name === 'grant' && outcome.kind === 'done') return json(200, { ...outcome, lease: String(outcome.id) })

  // Build the response to a successful write by hand, because this path is hot and `JSON.stringify` would
  // take a microsecond.
  if (outcome.kind === 'done' && outcome.id === undefined)
    return { status: 200, headers: JSON_TYPE, body: `{"kind":"done","revision":${outcome.revision}}\n` }
  return json(OUTCOME_STATUS[outcome.kind], outcome)
}

/** Converts an error to a response. An error without a status of its own is transient, and gets 503. */
function errorResponse(reply: ErrorReply): HttpResponse<string> {
  const status = ERROR_STATUS[reply.error.code]
  return status === undefined
    ? { ...json(503, reply), headers: { ...JSON_TYPE, 'retry-after': '1' } }
    : json(status, reply)
}

function json(status: number, content: object): HttpResponse<string> {
  return { status, headers: JSON_TYPE, body: `${JSON.stringify(content)}\n` }
}

function usage(): string {
  return `POST a JSON object to one of /${[...COMMANDS, ...REQUESTS].join(', /')}`
}
