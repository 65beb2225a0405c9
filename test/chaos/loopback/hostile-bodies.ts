/** Generates malformed and hostile request bodies from a seed. */
import type { HostileCall } from './hostile-calls.ts'

const WHITE_SPACE = Buffer.from(' \t\r\n')
const EDGE_VALUES: readonly unknown[] = [
  null, true, -1, 1e308, 0.1, '', '0x', '0x0g', 'latest', `0x${'f'.repeat(70)}`, [], {}, [[]], { a: { b: [] } },
  '\u0000', '\ud800', '💣'.repeat(50), { __proto__: 1, constructor: 2 }, '0x'.padEnd(5_000, '0'), Number.MAX_SAFE_INTEGER,
] // biome-ignore format: one table

export interface HostileRequest {
  readonly body: Uint8Array
  readonly contentType: string
  readonly isJson: boolean
  /** True if the body holds only notifications or no calls. An empty response is then valid. */
  readonly allowsEmptyResponse: boolean
}

/**
 * Creates a generator of hostile requests.
 *
 * @param random returns numbers from 0 to 1
 */
export function createHostileRequests(
  random: () => number,
  anyCall: () => HostileCall,
): () => HostileRequest {
  const upTo = (n: number): number => Math.floor(random() * n)
  const oneOf = <T>(list: readonly T[]): T => list[upTo(list.length)] as T
  const good = (): Record<string, unknown> => ({ jsonrpc: '2.0', id: upTo(1_000), ...anyCall() })
  const bytes = (text: string): Uint8Array => Buffer.from(text)
  const spoiled = (): Record<string, unknown> => {
    const call = good()
    const params = call['params'] as unknown[]
    switch (upTo(8)) {
      case 0:
        params[upTo(params.length + 1)] = oneOf(EDGE_VALUES)
        break
      case 1:
        call['params'] = oneOf(EDGE_VALUES)
        break
      case 2:
        call['id'] = oneOf(EDGE_VALUES)
        break
      case 3:
        call['method'] = oneOf([
          ...EDGE_VALUES,
          'eth_'.repeat(upTo(2_000)),
          'eth_subscribe',
          'admin_peers',
          '__proto__',
        ])
        break
      case 4:
        call['jsonrpc'] = oneOf(EDGE_VALUES)
        break
      case 5:
        delete call[oneOf(['id', 'method', 'params', 'jsonrpc'])]
        break
      case 6:
        call[oneOf(['extra', 'ID', '__proto__', ''])] = oneOf(EDGE_VALUES)
        break
      case 7:
        for (let i = upTo(40); i > 0; i--) params.push(oneOf(EDGE_VALUES))
    }
    return call
  }
  const mutated = (): Uint8Array => {
    const from = Buffer.from(JSON.stringify(random() < 0.5 ? good() : [good(), spoiled()]))
    for (let i = 1 + upTo(4); i > 0; i--)
      from[upTo(from.length)] = oneOf([upTo(256), 0x22, 0x5b, 0x7d, 0x2c, 0xff, 0xc0, 0])
    return random() < 0.2 ? from.subarray(0, upTo(from.length)) : from
  }
  const nested = (): string => {
    const depth = 1 + upTo(3_000)
    return oneOf([
      '['.repeat(depth) + ']'.repeat(depth),
      '{"a":'.repeat(depth) + '1' + '}'.repeat(depth),
      '['.repeat(depth),
      JSON.stringify(good()).replace('"params":', `"x":${'['.repeat(depth)}${']'.repeat(depth)},"params":`),
    ])
  }
  const batch = (): string => {
    const length = oneOf([0, 1, 2, 10, 100, 1_000, 1_001, 1_500])
    const item = oneOf<() => unknown>([
      () => oneOf(EDGE_VALUES),
      spoiled,
      good,
      () => ({ jsonrpc: '2.0', method: 'eth_chainId' }),
    ])
    return JSON.stringify(Array.from({ length }, item))
  }
  const kinds: readonly (readonly [weight: number, make: () => Uint8Array])[] = [
    [20, () => bytes(JSON.stringify(good()))],
    [40, () => bytes(JSON.stringify(spoiled()))],
    [30, mutated],
    [3, () => bytes(nested())],
    [0.03, () => bytes(batch())],
    [
      5,
      () =>
        bytes(
          oneOf([
            '',
            ' ',
            'null',
            '5',
            '"x"',
            '[]',
            '{}',
            '[[]]',
            '{"jsonrpc":"2.0"}',
            '\ufeff{}',
            '[1,2',
            'NaN',
          ]),
        ),
    ],
    [4, () => bytes(`[${','.repeat(upTo(5_000))}]`)],
    [5, () => Uint8Array.from({ length: upTo(300) }, () => upTo(256))],
    [0.3, () => bytes(JSON.stringify(good()).padEnd(upTo(200_000), ' '))],
    [4, () => bytes(JSON.stringify({ ...good(), id: `${upTo(10)}`.repeat(upTo(2_000)) }))],
  ]
  const total = kinds.reduce((sum, [weight]) => sum + weight, 0)
  return () => {
    let at = random() * total
    const [, make] = kinds.find(([weight]) => (at -= weight) < 0) ?? (kinds[0] as (typeof kinds)[0])
    const body = make()
    const contentType =
      random() < 0.95
        ? 'application/json'
        : oneOf(['text/plain', '', 'application/json;x', 'a/b', 'APPLICATION/JSON'])
    return { body, contentType, ...classifyBody(body) }
  }
}

function classifyBody(body: Uint8Array): Pick<HostileRequest, 'isJson' | 'allowsEmptyResponse'> {
  try {
    const calls: unknown[] = [JSON.parse(Buffer.from(body).toString())].flat()
    const hasNoId = (call: unknown): boolean => typeof call === 'object' && call !== null && !('id' in call)
    return { isJson: true, allowsEmptyResponse: calls.length > 0 && calls.every(hasNoId) }
  } catch {
    return { isJson: false, allowsEmptyResponse: body.every((byte) => WHITE_SPACE.includes(byte)) } // like geth: HTTP 200 with an empty body
  }
}

/** Validates a JSON-RPC response. Returns what is wrong with it, or undefined if it is valid. */
export function validateResponse(
  status: number,
  contentType: string,
  body: string,
  allowsEmptyResponse: boolean,
): string | undefined {
  if (![200, 400, 413, 415, 503].includes(status)) return `status ${status}`
  if (!contentType.startsWith('application/json'))
    return status === 413 || status === 415 || body === '' ? undefined : 'no JSON'
  if (body === '') return allowsEmptyResponse ? undefined : 'an empty response'
  let parsed: unknown
  try {
    parsed = JSON.parse(body)
  } catch {
    return 'not JSON'
  }
  const items: readonly unknown[] = Array.isArray(parsed) ? parsed : [parsed]
  if (items.length === 0) return 'an empty list'
  for (const item of items) {
    const wrong = validateItem(item)
    if (wrong !== undefined) return wrong
  }
  return undefined
}

function validateItem(item: unknown): string | undefined {
  if (typeof item !== 'object' || item === null || Array.isArray(item))
    return 'a response that is not an object'
  const { jsonrpc, id, result, error } = item as Record<string, unknown>
  if (jsonrpc !== '2.0') return 'not version 2.0'
  // true and false are valid too, because geth returns them.
  if (!('id' in item) || (typeof id === 'object' && id !== null)) return `id ${JSON.stringify(id)}`
  if ((result === undefined) === (error === undefined)) return 'not exactly one of result and error'
  if (error === undefined) return undefined
  const { code, message } = error as Record<string, unknown>
  return Number.isInteger(code) && typeof message === 'string' ? undefined : `error ${JSON.stringify(error)}`
}
