/**
 * The master's `/maintenance` and `/ready` endpoints. A maintenance *lease* is the cluster's permission for
 * one node to stall, for example during a restart.
 *
 * `POST /maintenance` begins or ends this master's lease, or releases any master's lease by force. `GET
 * /maintenance` lists the open leases and the nodes that are serving.
 */
import * as v from 'valibot'
import { fromUtf8 } from '#base/lib/bytes.ts'
import { boundedString, integer, matching, parse } from '#base/lib/schema.ts'
import type { HttpRequest, HttpResponse } from '#base/io/net/http.ts'
import { formatLeaseId } from '#cluster/feed/records/records.ts'
import type { Maintenance } from './maintenance.ts'

const PATH = '/maintenance'
const REASON_CHARACTERS_MAX = 200
/** Largest value of --alert-after. */
const ALARM_MS_MAX = 7 * 24 * 3_600_000

const lease = v.pipe(
  matching('16 hex digits', /^[0-9a-f]{16}$/),
  v.transform((digits) => BigInt(`0x${digits}`)),
)
const requestSchema = v.variant('action', [
  v.object({
    action: v.literal('begin'),
    reason: boundedString(1, REASON_CHARACTERS_MAX),
    alarmAfterMs: integer(1, ALARM_MS_MAX),
    override: v.optional(v.boolean(), false),
  }),
  v.object({ action: v.literal('end'), lease: v.optional(lease) }),
  v.object({ action: v.literal('release'), lease }),
])
type MaintenanceCommand = v.InferOutput<typeof requestSchema>

/**
 * Handles a request to `/maintenance`, or returns undefined for any other path.
 *
 * @param maintenance undefined while the master is starting
 */
export function handleMaintenanceRequest(
  request: HttpRequest,
  maintenance: Maintenance | undefined,
): HttpResponse | Promise<HttpResponse> | undefined {
  const path = request.target.split('?')[0]
  if (path !== PATH) return undefined
  if (maintenance === undefined) return json(503, { error: 'this master is starting: try again' })
  if (request.method === 'GET') return json(200, maintenance.status(leaseIn(request.target)))

  // Require JSON as a protection against CSRF, because a web page in a local browser cannot send this content
  // type.
  if (!(request.headers['content-type'] ?? '').startsWith('application/json'))
    return json(415, { error: 'content-type must be application/json' })

  const command = parseCommand(request.body)
  if (typeof command === 'string') return json(400, { error: command })
  return runCommand(command, maintenance, request.signal)
}

/** Handles `GET /ready`. Responds with 503 while this master's node should not receive calls. */
export function handleReadyRequest(maintenance: Maintenance | undefined): HttpResponse {
  const reason = maintenance === undefined ? 'this master is starting' : maintenance.notReadyReason()
  const headers = { 'content-type': 'text/plain' }
  return reason === undefined
    ? { status: 200, headers, body: 'ready' }
    : { status: 503, headers: { ...headers, 'retry-after': '1' }, body: reason }
}

/** Returns the `lease` parameter of a URL's query, if it has one. */
function leaseIn(target: string): bigint | undefined {
  const [, text] = /[?&]lease=([0-9a-f]{16})$/.exec(target) ?? []
  return text === undefined ? undefined : BigInt(`0x${text}`)
}

async function runCommand(
  command: MaintenanceCommand,
  maintenance: Maintenance,
  signal: AbortSignal,
): Promise<HttpResponse> {
  switch (command.action) {
    case 'begin': {
      const decision = await maintenance.begin(command, signal)
      return decision.kind === 'granted'
        ? json(200, { lease: formatLeaseId(decision.lease) })
        : json(409, { error: decision.reason })
    }
    case 'end':
      return maintenance.end(command.lease)
        ? json(200, {})
        : json(409, { error: 'this master does not hold that maintenance lease' })
    case 'release':
      return (await maintenance.release(command.lease))
        ? json(200, {})
        : json(409, { error: `maintenance lease ${formatLeaseId(command.lease)} is not open` })
  }
}

/** Parses a request body into a command, or returns an error message. */
function parseCommand(body: Uint8Array): MaintenanceCommand | string {
  try {
    return parse(requestSchema, JSON.parse(fromUtf8(body)), (problem) => new RangeError(`body${problem}`))
  } catch (error) {
    return error instanceof RangeError ? error.message : 'the body is not JSON'
  }
}

function json(status: number, value: unknown): HttpResponse {
  return { status, headers: { 'content-type': 'application/json' }, body: JSON.stringify(value) }
}
