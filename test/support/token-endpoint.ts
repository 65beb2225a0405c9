/** An OAuth token endpoint on loopback. Its tokens are unsigned JWTs, which Kafka's default validator accepts. */
import { once } from 'node:events'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'

/** The secret of every client. It has characters that must be encoded. */
export const CLIENT_SECRET = 'open+sesame/%:'

/** Returns a token for a Kafka principal. */
export function unsignedToken(subject: string, lifetimeS: number, scope = 'kafka'): string {
  const nowS = Date.now() / 1_000
  const parts = [{ alg: 'none' }, { sub: subject, iat: Math.floor(nowS), exp: nowS + lifetimeS, scope }]
  return `${parts.map((part) => Buffer.from(JSON.stringify(part)).toString('base64url')).join('.')}.`
}

/** Starts the endpoint. A test may change its `behaviour` at any time. */
export async function startTokenEndpoint() {
  const behaviour = { lifetimeS: 600, delayMs: 0, isDown: false }
  const requests: Record<string, string>[] = []

  const respond = async (request: IncomingMessage, response: ServerResponse): Promise<void> => {
    const form = Object.fromEntries(new URLSearchParams(await text(request)))
    requests.push(form)
    const basic = atob(request.headers.authorization?.replace('Basic ', '') ?? '')
    const [id = '', secret] = basic.split(':').map(decodeURIComponent)

    const reply = (status: number, body: object): void =>
      void setTimeout(() => response.writeHead(status).end(JSON.stringify(body)), behaviour.delayMs)
    if (behaviour.isDown) return reply(503, {})
    if (secret !== CLIENT_SECRET)
      return reply(401, { error: 'invalid_client', error_description: `${secret} is wrong` })

    const { lifetimeS } = behaviour
    reply(200, { access_token: unsignedToken(id, lifetimeS, form['scope']), expires_in: lifetimeS })
  }
  const server = createServer((request, response) => void respond(request, response))
  await once(server.listen(0, '127.0.0.1'), 'listening')

  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}/token`,
    behaviour,
    requests,
    close(): void {
      server.close()
      server.closeAllConnections()
    },
  }
}
