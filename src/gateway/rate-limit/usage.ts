/** The usage counters of an API key, for `/keys` and Prometheus (docs/reference/api-keys.md#usage-by-key). */
import type { CollectingMeter } from '#base/io/meter.ts'
import type { ByteStream } from '#base/lib/byte-stream.ts'
import type { ByteParts } from '#base/lib/bytes.ts'

const COUNTERS = ['calls', 'units', 'errors', 'forwarded', 'requestBytes', 'responseBytes'] as const
const REASONS = ['method', 'origin', 'rate', 'sockets'] as const

/** Counters since the gateway started. They never decrease. */
export interface Usage extends Record<(typeof COUNTERS)[number], number> {
  readonly rejections: Record<(typeof REASONS)[number], number>
}

export function createUsage(): Usage {
  const rejections = { method: 0, origin: 0, rate: 0, sockets: 0 }
  return { calls: 0, units: 0, errors: 0, forwarded: 0, requestBytes: 0, responseBytes: 0, rejections }
}

export function isUnused(usage: Usage): boolean {
  return COUNTERS.every((name) => usage[name] === 0) && REASONS.every((name) => usage.rejections[name] === 0)
}

/** Adds the counters of `from` to `to`, and resets them. */
export function moveUsage(from: Usage, to: Usage): Usage {
  for (const name of COUNTERS) {
    to[name] += from[name]
    from[name] = 0
  }
  for (const name of REASONS) {
    to.rejections[name] += from.rejections[name]
    from.rejections[name] = 0
  }
  return to
}

/** Counts a buffered response. A character of a string counts as one byte, because responses are almost all ASCII. */
export function countResponse(usage: Usage, body: Uint8Array | string | ByteParts): void {
  if (typeof body === 'string' || body instanceof Uint8Array) usage.responseBytes += body.length
  else for (const part of body) usage.responseBytes += part.length
}

/** Wraps a streamed response so that it is counted as it is sent. */
export function countStream(usage: Usage, stream: ByteStream): ByteStream {
  const count = (parts: ByteParts | undefined): ByteParts | undefined => {
    if (parts !== undefined) countResponse(usage, parts)
    return parts
  }
  return {
    cancel: () => stream.cancel(),
    next() {
      const parts = stream.next()
      return parts instanceof Promise ? parts.then(count) : count(parts)
    },
  }
}

/**
 * Declares the metrics by key. They are read at each scrape, so their series come and go with the keys.
 *
 * @param usages returns the counters by the name of the key
 */
export function declareUsageMetrics(meter: CollectingMeter, usages: () => Record<string, Usage>): void {
  const read = (name: (typeof COUNTERS)[number]) => () =>
    Object.entries(usages()).map(([key, usage]) => [{ key }, usage[name]] as const)
  meter.collectedCounter(
    'drover_gateway_key_calls_total',
    'Calls by key: the JSON-RPC calls that were admitted. Each call of a batch counts.',
    { key: [] },
    read('calls'),
  )
  meter.collectedCounter(
    'drover_gateway_key_cost_units_total',
    'Cost units by key: those charged against its rate, whether or not it has one.',
    { key: [] },
    read('units'),
  )
  meter.collectedCounter(
    'drover_gateway_key_call_errors_total',
    'Failed calls by key: admitted calls that returned an error, including reverts.',
    { key: [] },
    read('errors'),
  )
  meter.collectedCounter(
    'drover_gateway_key_forwarded_calls_total',
    'Forwarded calls by key: those that needed a node or an upstream.',
    { key: [] },
    read('forwarded'),
  )
  meter.collectedCounter(
    'drover_gateway_key_request_bytes_total',
    'Request bytes by key: the bodies and WebSocket messages that were parsed.',
    { key: [] },
    read('requestBytes'),
  )
  meter.collectedCounter(
    'drover_gateway_key_response_bytes_total',
    'Response bytes by key: the responses to admitted calls and the notifications, before compression.',
    { key: [] },
    read('responseBytes'),
  )
  meter.collectedCounter(
    'drover_gateway_key_requests_denied_total',
    'Denied requests by key, and by reason. A batch counts as one request.',
    { key: [], reason: ['method', 'origin', 'rate', 'sockets'] },
    () =>
      Object.entries(usages()).flatMap(([key, { rejections }]) =>
        REASONS.filter((reason) => rejections[reason] !== 0).map(
          (reason) => [{ key, reason }, rejections[reason]] as const,
        ),
      ),
  )
}
