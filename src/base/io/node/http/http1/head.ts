/**
 * Checks a request head that node:http has parsed. It rejects what a proxy and this server could understand
 * differently (RFC 9112 §3.2, §6.1, §11.2).
 */
import type { IncomingMessage } from 'node:http'
import type { RequestHead } from '#base/io/node/http/request.ts'

/** Fields that determine routing and framing. A duplicate is rejected. */
const FRAMING = ['host', 'content-length', 'transfer-encoding']
/** Single-valued fields: a duplicate must be equal. Duplicates of other fields are joined into a list. */
const SINGLE = [...FRAMING, 'content-type', 'authorization', 'origin', 'x-min-block']

/** A method and the rest of its line, as far as they have arrived. RFC 9112 §2.2 allows one empty line before. */
const HEAD_START = /^(\r\n)?[A-Z-]+( [^\r\n]*)?(\r|$)/
const HEAD_START_BYTES = 64

/**
 * Returns whether the bytes can be the start of a request. This detects another protocol, such as TLS, whose
 * caller would otherwise wait for the timeout.
 */
export function canBeginHead(bytes: Buffer): boolean {
  return HEAD_START.test(bytes.toString('latin1', 0, HEAD_START_BYTES))
}

/** Returns true if a request has a header. Unlike its `headers`, this builds no object. @param name in lower case */
export function hasHeader({ rawHeaders }: IncomingMessage, name: string): boolean {
  for (let i = 0; i < rawHeaders.length; i += 2) {
    const given = rawHeaders[i] as string
    if (given.length === name.length && given.toLowerCase() === name) return true
  }
  return false
}

/** Returns the bytes of a head without its `upgrade` headers. */
export function withoutUpgrade(head: Buffer): Buffer {
  return Buffer.from(head.toString('latin1').replace(/\r\nupgrade:[^\r]*/gi, ''), 'latin1')
}

/** Returns the head, or the HTTP status with which to reject it. */
export function checkHead(message: IncomingMessage, headersMax: number): RequestHead | number {
  const { method = '', url = '', httpVersion, rawHeaders } = message
  const isHttp10 = httpVersion === '1.0'
  if (!isHttp10 && httpVersion !== '1.1') return 505
  if (rawHeaders.length > 2 * headersMax) return 431

  const headers = joinHeaders(rawHeaders)
  if (headers === undefined) return 400

  const target = originForm(url, method)
  const { host, expect, 'transfer-encoding': coding, 'content-length': length } = headers
  if (target === undefined || (host === undefined && !isHttp10)) return 400
  if (coding !== undefined && (isHttp10 || length !== undefined)) return 400
  if (coding !== undefined && coding.toLowerCase() !== 'chunked') return 501

  // Ignore empty elements in the list of expectations (RFC 9110 §5.6.1). Some callers send an empty `expect`
  // header so as not to wait for a 100 response.
  if (expect !== undefined) {
    const expectations = expect.toLowerCase().match(/[^ \t,]+/g) ?? []
    if (expectations.some((one) => one !== '100-continue')) return 417
    headers['expect'] = expectations[0]
  }

  // Ignore these two headers in HTTP/1.0 (RFC 9110 §7.8, §10.1.1).
  if (isHttp10) {
    headers['expect'] = undefined
    headers['upgrade'] = undefined
  }

  return { method, target, headers, length: coding === undefined ? Number(length ?? 0) : undefined }
}

/**
 * Collects the headers by lower-case name, and joins duplicates. Returns undefined if a duplicate is
 * ambiguous. Node's own `headers` object is unsuitable, because it drops some duplicates and has an array for
 * others.
 */
function joinHeaders(raw: readonly string[]): Record<string, string | undefined> | undefined {
  const headers: Record<string, string | undefined> = Object.create(null)
  for (let i = 0; i < raw.length; i += 2) {
    const name = (raw[i] as string).toLowerCase()
    const value = raw[i + 1] as string
    const before = headers[name]
    if (before === undefined) headers[name] = value
    else if (!SINGLE.includes(name)) headers[name] = `${before}${name === 'cookie' ? ';' : ','} ${value}`
    else if (before !== value || FRAMING.includes(name)) return undefined
  }
  return headers
}

/** Returns the path and query of a request target (RFC 9112 §3.2), or undefined if it has none. */
function originForm(target: string, method: string): string | undefined {
  if (target.startsWith('/')) return target
  if (target === '*') return method === 'OPTIONS' ? target : undefined

  // The target is in absolute form: strip its scheme and authority.
  const rest = /^https?:\/\/[\w.\-~:[\]]+((?:[/?].*)?)$/i.exec(target)?.[1]
  return rest === undefined || rest.startsWith('/') ? rest : `/${rest}`
}
