/**
 * Strict parser for the head of an HTTP/1.1 request. It rejects input that two parsers could read differently
 * (RFC 9112 §2.2, §5, §6.3, §11.2), so that a proxy and this server always agree on where a request ends.
 */
import type { HttpLimits } from '#io/node/http/limits.ts'

export interface RequestHead {
  readonly method: string
  /** Path and query. An absolute target is reduced to these (RFC 9112 §3.2.2). */
  readonly target: string
  readonly headers: Readonly<Record<string, string | undefined>>
  /** The Content-Length, or 0 if there is none. */
  readonly length: number
  readonly chunked: boolean
  readonly keepAlive: boolean
  readonly minorVersion: 0 | 1
  readonly expectsContinue: boolean
}

const SPACE = 32
const TAB = 9
const CR = 13
const LF = 10
const COLON = 58

const TOKEN = 1
const VALUE = 2
const TARGET = 4
/** Character classes of each byte, as bit flags. */
const classes = Uint8Array.from({ length: 256 }, (_, byte) => {
  const character = String.fromCharCode(byte)
  const token = /[!#$%&'*+\-.^_`|~0-9A-Za-z]/.test(character) ? TOKEN : 0
  const value = byte === TAB || (byte >= SPACE && byte !== 127) ? VALUE : 0
  return token | value | (byte > SPACE && byte < 127 ? TARGET : 0)
})

/** Other methods are rejected here. The handler decides which of these a target supports. */
export const METHODS = ['POST', 'GET', 'OPTIONS', 'HEAD', 'PUT', 'DELETE', 'PATCH']

/** Fields that determine routing and framing. A duplicate is rejected. */
const FRAMING: ReadonlySet<string> = new Set(['host', 'content-length', 'transfer-encoding', 'expect'])
/** Single-valued fields: a duplicate must be equal. Duplicates of other fields are joined into a list. */
const SINGLE: ReadonlySet<string> = new Set([
  ...FRAMING,
  'content-type',
  'authorization',
  'origin',
  'x-min-block',
])

/** Common field names, which are matched without allocating a string. */
const COMMON = [
  ...SINGLE,
  'connection',
  'accept',
  'accept-encoding',
  'accept-language',
  'user-agent',
  'cookie',
]
const commonByLength: readonly (readonly { readonly name: string; readonly bytes: Uint8Array }[])[] =
  Array.from({ length: 24 }, (_, length) =>
    COMMON.filter((name) => name.length === length).map((name) => ({
      name,
      bytes: Buffer.from(name, 'latin1'),
    })),
  )

/**
 * Parses a request head.
 *
 * @param end the offset of the closing CR LF CR LF
 * @returns the head, or the HTTP status with which to reject it
 */
export function readRequestHead(
  bytes: Buffer,
  from: number,
  end: number,
  limits: Pick<HttpLimits, 'headersMax'>,
): RequestHead | number {
  const line = readRequestLine(bytes, from)
  if (typeof line === 'number') return line
  const headers = readHeaders(bytes, line.next, end, limits.headersMax)
  return typeof headers === 'number' ? headers : readFraming(line, headers)
}

interface RequestLine {
  readonly method: string
  readonly target: string
  readonly minorVersion: 0 | 1
  readonly next: number
}

function readRequestLine(bytes: Buffer, from: number): RequestLine | number {
  let at = from
  while (is(bytes[at], TOKEN)) at++
  if (at === from || bytes[at] !== SPACE) return 400
  const word = bytes.toString('latin1', from, at)
  const method = METHODS.find((known) => known === word)
  const targetAt = ++at
  while (is(bytes[at], TARGET)) at++
  if (at === targetAt || bytes[at] !== SPACE) return 400
  const wanted = bytes.toString('latin1', targetAt, at)
  const version = bytes.toString('latin1', at + 1, at + 11)
  if (!/^HTTP\/\d\.\d\r\n$/.test(version)) return 400
  if (version[5] !== '1' || (version[7] !== '1' && version[7] !== '0')) return 505
  if (method === undefined) return 501
  const target = originForm(wanted, method)
  if (target === undefined) return 400
  return { method, target, minorVersion: version[7] === '1' ? 1 : 0, next: at + 11 }
}

/** Returns the path and query of a request target, or undefined if it has none. */
export function originForm(target: string, method: string): string | undefined {
  if (target.startsWith('/')) return target
  if (target === '*') return method === 'OPTIONS' ? target : undefined
  const absolute = /^https?:\/\/[\w.\-~:[\]]+((?:[/?].*)?)$/i.exec(target)
  if (absolute === null) return undefined
  const rest = absolute[1] as string
  return rest.startsWith('/') ? rest : `/${rest}`
}

type Headers = Record<string, string | undefined>

function readHeaders(bytes: Buffer, from: number, end: number, headersMax: number): Headers | number {
  const headers: Headers = Object.create(null)
  let count = 0
  let at = from
  while (at < end) {
    const nameAt = at
    while (is(bytes[at], TOKEN)) at++
    // An empty name, a space before the colon, or obsolete line folding.
    if (at === nameAt || bytes[at] !== COLON) return 400
    if (++count > headersMax) return 431
    const name = nameOf(bytes, nameAt, at)
    at++
    while (isBlank(bytes[at])) at++
    const valueAt = at
    while (is(bytes[at], VALUE)) at++
    if (bytes[at] !== CR || bytes[at + 1] !== LF) return 400 // a bare CR or LF, NUL, or another control
    let valueEnd = at
    while (valueEnd > valueAt && isBlank(bytes[valueEnd - 1])) valueEnd--
    if (valueEnd < at && name === 'transfer-encoding') return 400 // some parsers treat the blank as part of the coding
    const value = bytes.toString('latin1', valueAt, valueEnd)
    const before = headers[name]
    if (before === undefined) headers[name] = value
    else if (SINGLE.has(name)) {
      if (before !== value || FRAMING.has(name)) return 400
    } else headers[name] = name === 'cookie' ? `${before}; ${value}` : `${before}, ${value}`
    at += 2
  }
  return headers
}

function nameOf(bytes: Buffer, from: number, to: number): string {
  const length = to - from
  next: for (const { name, bytes: common } of commonByLength[length] ?? []) {
    for (let i = 0; i < length; i++) if (((bytes[from + i] as number) | 32) !== common[i]) continue next
    return name
  }
  return bytes.toString('latin1', from, to).toLowerCase()
}

/** Determines where the request ends and whether another may follow (RFC 9112 §6.3, §9.3). */
function readFraming(line: RequestLine, headers: Headers): RequestHead | number {
  const { method, target, minorVersion } = line
  if (minorVersion === 1 && headers['host'] === undefined) return 400
  const coding = headers['transfer-encoding']
  const lengthText = headers['content-length']
  if (coding !== undefined && (minorVersion === 0 || lengthText !== undefined)) return 400
  if (coding !== undefined && coding.toLowerCase() !== 'chunked') return 501
  // Twelve digits are more than any limit, and exact as a number.
  if (lengthText !== undefined && !/^\d{1,12}$/.test(lengthText)) return 400
  const expect = headers['expect']
  if (expect !== undefined && expect.toLowerCase() !== '100-continue') return 417
  if (minorVersion === 0) headers['upgrade'] = undefined // RFC 9110 §7.8: to be ignored
  return {
    method,
    target,
    headers,
    length: lengthText === undefined ? 0 : Number(lengthText),
    chunked: coding !== undefined,
    keepAlive: isKeepAlive(headers['connection'], minorVersion),
    minorVersion,
    expectsContinue: expect !== undefined && minorVersion === 1,
  }
}

function isKeepAlive(connection: string | undefined, minorVersion: 0 | 1): boolean {
  if (connection === undefined) return minorVersion === 1
  const options = connection
    .toLowerCase()
    .split(',')
    .map((option) => option.trim())
  return !options.includes('close') && (minorVersion === 1 || options.includes('keep-alive'))
}

function is(byte: number | undefined, kind: number): boolean {
  return byte !== undefined && ((classes[byte] as number) & kind) !== 0
}

function isBlank(byte: number | undefined): boolean {
  return byte === SPACE || byte === TAB
}
