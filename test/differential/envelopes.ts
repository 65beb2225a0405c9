/**
 * Sends unusual raw messages (testdata/envelopes.txt) to geth and to Drover: content types, ids, versions,
 * params, batches and malformed JSON. The status, content type and body of the responses must be equal.
 */
import { readFileSync } from 'node:fs'
import { request as httpRequest } from 'node:http'
import { firstDifference, parseExactly, shown } from '#test/conformance/runner/compare.ts'
import type { Urls } from './node-pair.ts'

interface Envelope {
  readonly method: string
  /** The Content-Type header, or undefined to send none. */
  readonly type: string | undefined
  readonly body: Buffer
  /** If set, the responses may differ as docs/reference/differences-from-geth.md describes under this name. */
  readonly deviation?: string
}

interface Reply {
  readonly status: number
  /** The content type, if the body is not empty. */
  readonly type: string | undefined
  readonly body: unknown
}

const JSON_TYPE = 'application/json'
const CALL = Buffer.from('{"jsonrpc":"2.0","id":1,"method":"eth_chainId"}')
const NOTHING = Buffer.alloc(0)

export function readEnvelopes(): readonly Envelope[] {
  const text = readFileSync(new URL('testdata/envelopes.txt', import.meta.url), 'utf8')
  const [, ...sections] = text.split(/^## /m)
  const written = sections.flatMap((section): Envelope[] => {
    const [title = '', ...lines] = section.trimEnd().split('\n')
    const [what, deviation] = title.split(' / ')
    return lines.map((line) => ({
      method: 'POST',
      ...(what === 'types' ? { type: line, body: CALL } : { type: JSON_TYPE, body: bytesOf(line) }),
      ...(deviation !== undefined && { deviation }),
    }))
  })
  return [
    ...written,
    ...[NOTHING, CALL].map((body) => ({ method: 'POST', type: undefined, body })),
    ...['GET', 'PUT', 'DELETE'].map((method) => ({ method, type: undefined, body: NOTHING })),
    ...['PUT', 'DELETE'].map((method) => ({ method, type: JSON_TYPE, body: CALL })),
  ]
}

function bytesOf(line: string): Buffer {
  const latin1 = line.replaceAll(/%([\da-f]{2})/g, (_, hex: string) =>
    String.fromCharCode(Number.parseInt(hex, 16)),
  )
  return Buffer.from(latin1, 'latin1')
}

/** Compares the responses to all envelopes. @returns the number of unintended differences */
export async function compareEnvelopes(urls: Urls, log: (line: string) => void): Promise<number> {
  let different = 0
  for (const envelope of readEnvelopes()) {
    const geth = await send(urls.geth, envelope)
    for (const by of ['replica', 'gateway'] as const) {
      const ours = await send(urls[by], envelope)
      const what = firstDifference(geth, ours, { words: 'count' })
      if (what === undefined || envelope.deviation !== undefined) continue
      different++
      const sent = { ...envelope, body: envelope.body.toString('latin1') }
      log(
        `an envelope differs, by the ${by}: ${what}\n  sent  ${shown(sent)}\n  geth  ${shown(geth)}\n  ours  ${shown(ours)}`,
      )
    }
  }
  return different
}

function send(url: string, { method, type, body }: Envelope): Promise<Reply> {
  const { promise, resolve, reject } = Promise.withResolvers<Reply>()
  const headers = { 'content-length': body.length, ...(type !== undefined && { 'content-type': type }) }
  const request = httpRequest(url, { method, headers }, (response) => {
    const parts: Buffer[] = []
    response.on('data', (part: Buffer) => parts.push(part))
    response.on('end', () => {
      const text = Buffer.concat(parts).toString().trim()
      const replyType = text === '' ? undefined : response.headers['content-type']
      resolve({ status: response.statusCode ?? 0, type: replyType, body: parsed(text) })
    })
  })
  request.on('error', reject)
  request.end(body)
  return promise
}

function parsed(text: string): unknown {
  try {
    return parseExactly(text)
  } catch {
    return text
  }
}
