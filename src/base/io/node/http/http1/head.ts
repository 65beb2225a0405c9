/**
 * Checks a request head that node:http has parsed. It rejects what a proxy and this server could understand
 * differently (RFC 9112 §3.2, §6.1, §11.2).
 */
import type { IncomingMessage } from 'node:http'
import type { RequestHead } from '#base/io/node/http/request.ts'

/** Fields that determine routing and framing. A duplicate is rejected. */
const FRAMING = ['host', 'content-length', 'transfer-encoding', 'expect']
/** Single-valued fields: a duplicate must be equal. Duplicates of other fields are joined into a list. */
const SINGLE = [...FRAMING, 'content-type', 'authorization', 'origin', 'x-min-block']

/** Returns the head, or the HTTP status with which to reject it. */
export function checkHead(message: IncomingMessage, headersMax: number): RequestHead | number {
  const { method = '', url = '', httpVersion } = message
  const headers = message.headers as Record<string, string | undefined>
  const count = message.rawHeaders.length / 2
  const isOld = httpVersion === '1.0'
  if (!isOld && httpVersion !== '1.1') return 505
  if (count > headersMax) return 431
  if (count > Object.keys(headers).length)
    for (const name of SINGLE) {
      const [first, ...others] = message.headersDistinct[name] ?? []
      if (others.some((other) => other !== first || FRAMING.includes(name))) return 400
      if (first !== undefined) headers[name] = first
    }
  const target = originForm(url, method)
  const { host, expect, 'transfer-encoding': coding, 'content-length': length } = headers
  if (target === undefined || (host === undefined && !isOld)) return 400
  if (coding !== undefined && (isOld || length !== undefined)) return 400
  if (coding !== undefined && coding.toLowerCase() !== 'chunked') return 501
  if (expect !== undefined && expect.toLowerCase() !== '100-continue') return 417
  if (isOld) headers['upgrade'] = headers['expect'] = undefined // RFC 9110 §7.8, §10.1.1: to be ignored
  return { method, target, headers, length: coding === undefined ? Number(length ?? 0) : undefined }
}

/** Returns the path and query of a request target (RFC 9112 §3.2), or undefined if it has none. */
function originForm(target: string, method: string): string | undefined {
  if (target.startsWith('/')) return target
  if (target === '*') return method === 'OPTIONS' ? target : undefined
  const rest = /^https?:\/\/[\w.\-~:[\]]+((?:[/?].*)?)$/i.exec(target)?.[1]
  return rest === undefined || rest.startsWith('/') ? rest : `/${rest}`
}
