/** Runs llhttp, Node's built-in HTTP parser, as the reference in differential tests. */
import { createRequire } from 'node:module'

/** The subset of Node's internal parser API that is used here. */
interface Parser {
  initialize(type: number, resource: object, maxHeaderSize: number): void
  execute(bytes: Buffer): number | Error
  close(): void
  [event: number]: (...args: never[]) => unknown
}
interface ParserKind {
  new (): Parser
  readonly REQUEST: number
  readonly kOnHeaders: number
  readonly kOnHeadersComplete: number
  readonly kOnBody: number
  readonly kOnMessageComplete: number
}
const { HTTPParser } = createRequire(import.meta.url)('node:_http_common') as { HTTPParser: ParserKind }

export interface LlhttpResult {
  /** True if llhttp found no head or reported an error. */
  readonly rejected: boolean
  readonly messages: number
  readonly body: string
  readonly keepAlive: boolean
  readonly upgrade: boolean
}

export function parseWithLlhttp(bytes: Buffer): LlhttpResult {
  const parser = new HTTPParser()
  parser.initialize(HTTPParser.REQUEST, {}, 16_384)
  let heads = 0
  let messages = 0
  let body = ''
  let keepAlive = false
  let upgrade = false
  parser[HTTPParser.kOnHeaders | 0] = () => {}
  parser[HTTPParser.kOnHeadersComplete | 0] = (...args: unknown[]) => {
    heads++
    upgrade = Boolean(args[7])
    keepAlive = Boolean(args[8])
    return 0
  }
  parser[HTTPParser.kOnBody | 0] = (part: Buffer) => {
    body += part.toString('latin1')
  }
  parser[HTTPParser.kOnMessageComplete | 0] = () => {
    messages++
  }
  const result = parser.execute(bytes)
  parser.close()
  return { rejected: heads === 0 || result instanceof Error, messages, body, keepAlive, upgrade }
}
