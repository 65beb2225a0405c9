/**
 * Parses the JSON-RPC 2.0 envelope as geth does, turning a body into an ordered list of calls. Each call
 * keeps the original JSON text of its id and of the whole request, so that it can be forwarded to a replica
 * unchanged.
 */
import { assert } from '#base/lib/assert.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { decodeUtf8Lossy } from '#base/lib/utf8-lossy.ts'
import { CODE, errorText, type RpcError } from './errors.ts'
import { outline, trimJson } from './outline.ts'
import { rpcLimits } from './limits.ts'

const DEPTH_MAX = rpcLimits.bodyDepthMax.value
const CONTAINERS_MAX = rpcLimits.bodyContainersMax.value
/**
 * A large body may have one array or object for each this many bytes, which bounds what parsing it allocates. Real
 * requests have more bytes for each, so only `--max-request-size` limits them.
 */
const BYTES_PER_CONTAINER = 8
/** Longest method name, as in geth. */
const METHOD_LENGTH_MAX = 2_048
/** The bytes with which a JSON text can begin. */
const JSON_STARTS: ReadonlySet<unknown> = new Set(utf8('{["-0123456789tfn \t\r\n'))

export interface Call {
  /** The id as JSON text. */
  readonly idText: string
  readonly method: string
  /** The undecoded value. The method's decoder rejects it if it is present and not an array. */
  readonly params: unknown
  readonly requestText: string
  /** The call has no id and gets no response. */
  readonly notification: boolean
  /** A replica that lacks state for this call fetches it and executes the call, instead of forwarding it. */
  readonly waitsForState?: boolean
}

/** Returns the text of a call with the member that sets `waitsForState`. Gateways send it to replicas. */
export function waitingForState({ requestText }: Call): string {
  return `${requestText.slice(0, -1)},"waitForState":true}`
}

export type BodyItem =
  | { readonly kind: 'call'; readonly call: Call }
  /** Not a valid call; `json` is the response. */
  | { readonly kind: 'rejected'; readonly json: string }

export type Body =
  | { readonly kind: 'calls'; readonly batch: boolean; readonly items: readonly BodyItem[] }
  /** The whole body is rejected with one response. */
  | { readonly kind: 'rejected'; readonly json: string }

/**
 * Parses a request body into its calls, after checking it against the limits. Invalid input does not
 * throw: it yields the error response for the call, or for the whole body.
 *
 * @param batchCallsMax 0 for no limit
 */
export function readBody(bytes: Uint8Array, batchCallsMax = 0): Body {
  // Reject binary data, such as a compressed body, early. Decoding would replace its invalid UTF-8 byte by
  // byte.
  if (!JSON_STARTS.has(bytes[0])) return rejected({ code: CODE.parse, message: 'parse error' })

  const text = decodeUtf8Lossy(bytes)
  const containersMax = Math.max(CONTAINERS_MAX, Math.floor(bytes.length / BYTES_PER_CONTAINER))
  const found = outline(text, {
    elementsMax: batchCallsMax || containersMax,
    depthMax: DEPTH_MAX,
    containersMax,
  })
  switch (found.kind) {
    case 'single':
      return readSingle(text)
    case 'batch':
      return readBatch(text, found.ranges)
    case 'malformed':
      return isJson(text) ? rejected(INVALID) : rejected({ code: CODE.parse, message: 'parse error' })
    case 'tooManyElements':
      return batchTooLarge(text, found.ranges)
    case 'tooDeep':
      return rejected({
        code: CODE.invalidRequest,
        message: `the request is nested deeper than ${DEPTH_MAX} levels`,
      })
    case 'tooManyContainers':
      return rejected({
        code: CODE.invalidRequest,
        message: `the request has more than ${containersMax} arrays and objects`,
      })
  }
}

const INVALID: RpcError = { code: CODE.invalidRequest, message: 'invalid request' }

function rejected(error: RpcError): Body {
  return { kind: 'rejected', json: errorText('null', error) }
}

/** Returns whether a text is valid JSON. A plain number or string is, although it is not a request. */
function isJson(text: string): boolean {
  return tryParse(text) !== undefined
}

/**
 * Rejects an oversized batch with one error, addressed to the first call that has an id. If an element before
 * that call is not valid JSON, the whole body is a parse error. Later elements are not parsed.
 */
function batchTooLarge(text: string, ranges: readonly (readonly [number, number])[]): Body {
  let idText = 'null'
  for (const [from, to] of ranges) {
    const item = readCall(trimJson(text.slice(from, to)))
    if (item === undefined) return rejected({ code: CODE.parse, message: 'parse error' })
    if (item.kind !== 'call' || item.call.notification) continue
    idText = item.call.idText
    break
  }

  const error = { code: CODE.invalidRequest, message: 'batch too large' }
  return { kind: 'rejected', json: `[${errorText(idText, error)}]` }
}

function readSingle(text: string): Body {
  const item = readCall(trimJson(text))
  return item === undefined
    ? rejected({ code: CODE.parse, message: 'parse error' })
    : { kind: 'calls', batch: false, items: [item] }
}

function readBatch(text: string, ranges: readonly (readonly [number, number])[]): Body {
  if (ranges.length === 1 && trimJson(text.slice(...(ranges[0] as [number, number]))) === '') {
    return rejected({ code: CODE.invalidRequest, message: 'empty batch' })
  }

  const values = tryParse(text)
  if (values === undefined) return rejected({ code: CODE.parse, message: 'parse error' })
  assert(
    Array.isArray(values) && values.length === ranges.length,
    'batch outline does not match the parsed array',
  )

  // Parsing the whole text once is cheaper than parsing each element.
  const items = ranges.map(([from, to], i) => callOf(values[i], trimJson(text.slice(from, to))))
  return { kind: 'calls', batch: true, items }
}

/** Parses JSON, or returns undefined if the text is invalid. */
function tryParse(text: string): unknown {
  try {
    return JSON.parse(text)
  } catch {
    return undefined
  }
}

/** Parses one call, or returns undefined if the text is not JSON. */
function readCall(text: string): BodyItem | undefined {
  const value = tryParse(text)
  return value === undefined ? undefined : callOf(value, text)
}

/** Validates a parsed call. `text` is the JSON text from which `value` was parsed. */
function callOf(value: unknown, text: string): BodyItem {
  if (typeof value !== 'object' || value === null || Array.isArray(value))
    return { kind: 'rejected', json: errorText('null', INVALID) }

  const { jsonrpc, id, method, params, waitForState } = value as Record<string, unknown>
  const hasId = id !== undefined
  const idText = hasId ? textOfId(id, text) : 'null'
  if (idText === undefined || jsonrpc !== '2.0' || typeof method !== 'string' || method === '') {
    return { kind: 'rejected', json: errorText(idText ?? 'null', INVALID) }
  }
  if (method.length > METHOD_LENGTH_MAX) {
    const message = `method name too long: ${method.length} > ${METHOD_LENGTH_MAX}`
    return { kind: 'rejected', json: errorText(idText, { code: CODE.invalidRequest, message }) }
  }

  const call = { idText, method, params, requestText: text, notification: !hasId }
  return { kind: 'call', call: waitForState === true ? { ...call, waitsForState: true } : call }
}

/** Returns the original JSON text of the id, or undefined if the id is an object or array. */
function textOfId(id: unknown, text: string): string | undefined {
  switch (typeof id) {
    case 'number':
      return fastNumericId(id, text) ?? sourceOfId(text)
    case 'string':
      return text.includes('\\') ? sourceOfId(text) : JSON.stringify(id)
    case 'object':
      return id === null ? 'null' : undefined
    default:
      return String(id)
  }
}

/**
 * Matches a numeric id in its common positions: second, last, or directly before a final `jsonrpc` member. A
 * member next to an outer brace belongs to the request itself, not to its params.
 */
const COMMON_ID_PATTERN =
  /^\{"jsonrpc": ?"2\.0", ?"id": ?(\d{1,15}),|"id": ?(\d{1,15})(?:, ?"jsonrpc": ?"2\.0")?\}$/

/**
 * Matches a request whose second member is its id. On a slice of a batch, a pattern is twice as fast as
 * `startsWith`.
 */
const ID_SECOND = /^\{"jsonrpc":"2\.0","id":/
const ID_AT = '{"jsonrpc":"2.0","id":'.length

/** Returns the text of a numeric id that is in a common position, or undefined if `sourceOfId` has to find it. */
function fastNumericId(id: number, text: string): string | undefined {
  const written = `${id}`
  const isSecondMember =
    ID_SECOND.test(text) &&
    text.startsWith(written, ID_AT) &&
    text.charCodeAt(ID_AT + written.length) === COMMA
  if (isSecondMember) return written

  const found = COMMON_ID_PATTERN.exec(text)
  const digits = found?.[1] ?? found?.[2]
  return digits !== undefined && Number(digits) === id ? digits : undefined
}

const COMMA = 44

/**
 * Finds the original text of the id. JSON.parse rounds integers above 2^53 and drops the original text, but
 * passes that text to its reviver.
 */
function sourceOfId(text: string): string {
  const sources = new Map<object, string>()
  const root: unknown = JSON.parse(text, function (
    this: object,
    key: string,
    value: unknown,
    context?: { source?: string },
  ) {
    if (key === 'id' && context?.source !== undefined) sources.set(this, context.source)
    return value
  } as never)

  const source = sources.get(root as object)
  assert(source !== undefined, 'JSON.parse provided no source text for the request id')
  return source
}
