/** Tests the load generator against servers of Node and of `ws`. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import test from 'node:test'
import { gzipSync } from 'node:zlib'
import { WebSocketServer } from 'ws'
import { LARGE_RESPONSE_BYTES, type LoadSpec, startLoad } from './load.ts'

const LARGE = JSON.stringify({ result: 'x'.repeat(LARGE_RESPONSE_BYTES) })
const RESPONSES: Record<string, string> = {
  small: '{"result":1}',
  large: LARGE,
  gzip: LARGE,
  failing: '{"error":{}}',
  '[failing]': `[${LARGE},{"error":{}}]`,
}

test('the load generator counts failed and uncompressed responses, and returns samples', async () => {
  await using server = createServer((request, response) => {
    request.once('data', (body: Buffer) => {
      const name = body.toString()
      if (name === 'gzip') response.setHeader('content-encoding', 'gzip').write(gzipSync(LARGE))
      else response.write(RESPONSES[name])
      response.end()
    })
  })
  new WebSocketServer({ server }).on('connection', (socket) =>
    socket.on('message', (body) => socket.send(RESPONSES[String(body).trim()] as string)),
  )
  await once(server.listen(0, '127.0.0.1'), 'listening')
  await using stack = new AsyncDisposableStack()
  const load = stack.adopt(startLoad({ core: 0 }), (one) => one.close())

  const run = async (bodies: string[], more: Partial<LoadSpec> = {}) => {
    const { port } = server.address() as AddressInfo
    const spec = {
      host: '127.0.0.1',
      port,
      connections: 2,
      until: { requests: 2 * bodies.length },
      sampled: [1],
    }
    const { requests, failures, largeUncompressed, samples } = await load.run({ ...spec, bodies, ...more })
    return { requests, failures, largeUncompressed, sample: samples[0]?.response }
  }

  assert.deepEqual(await run(['small', 'gzip', 'large']), {
    requests: 6,
    failures: 0,
    largeUncompressed: 2,
    sample: LARGE,
  })
  assert.deepEqual(await run(['failing', 'large', '[failing]']), {
    requests: 6,
    failures: 4,
    largeUncompressed: 4,
    sample: LARGE,
  })
  assert.deepEqual(await run(['failing', 'large'.padEnd(200)], { webSocket: true }), {
    requests: 4,
    failures: 2,
    largeUncompressed: 2,
    sample: LARGE,
  })
})
