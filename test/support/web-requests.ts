/** Sends what a web page could send to a port, over every protocol that the port may speak. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { request } from 'node:http'
import { connect } from 'node:http2'

const UPGRADE = {
  connection: 'upgrade',
  upgrade: 'websocket',
  'sec-websocket-version': '13',
  'sec-websocket-key': Buffer.alloc(16).toString('base64'),
}

type Headers = { readonly host: string } & Readonly<Record<string, string>>
/** `shared` means that the response has CORS headers, so that a page of another origin can read it. */
type Outcome = 'rejected' | 'served' | 'shared'

/** Returns the outcome of HTTP requests, which all methods and versions must have in common, and that of a WebSocket. */
export async function outcomesAt(
  url: string,
  headers: Headers,
): Promise<[http: Outcome, webSocket: Outcome]> {
  const http = await overHttp1(url, 'GET', headers)
  for (const method of ['GET', 'POST', 'OPTIONS'])
    for (const send of [overHttp1, overHttp2])
      assert.equal(await send(url, method, headers), http, `${method} ${send.name} to ${url}`)
  return [http, await overHttp1(url, 'GET', { ...headers, ...UPGRADE })]
}

async function overHttp1(url: string, method: string, headers: Headers): Promise<Outcome> {
  const sent = request(url, { method, headers, agent: false }).end()
  const [response] = await Promise.race([once(sent, 'response'), once(sent, 'upgrade')])
  response.socket.destroy()
  return outcomeOf(response.statusCode, response.headers)
}

async function overHttp2(url: string, method: string, { host, ...headers }: Headers): Promise<Outcome> {
  const session = connect(url)
  const stream = session.request({ ':method': method, ':authority': host, ...headers }, { endStream: true })
  const [response] = await once(stream, 'response').finally(() => session.destroy())
  return outcomeOf(response[':status'], response)
}

function outcomeOf(status: number, headers: object): Outcome {
  if (status === 403) return 'rejected'
  return 'access-control-allow-origin' in headers ? 'shared' : 'served'
}
