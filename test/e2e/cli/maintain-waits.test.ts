/**
 * `drover maintain` against a master that is temporarily down, or whose response is lost. With --wait the
 * command retries.
 */
import assert from 'node:assert/strict'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import test from 'node:test'
import { DroverProcess } from '#test/support/drover-process.ts'
import { scaled } from '#test/support/wait.ts'

const LEASE = '00000000000000a1'
const COMMAND = ['--', process.execPath, '-e', 'process.exit(3)']

/**
 * Starts a fake master that grants every request. For the first few requests it closes the connection, or
 * sends a different response.
 */
async function withMaster(
  hangUps: number,
  use: (url: string, requested: readonly string[]) => Promise<void>,
  instead?: { readonly status: number; readonly body: string },
): Promise<void> {
  const requested: string[] = []
  const server = createServer((request, response) => {
    let body = ''
    request.on('data', (bytes) => (body += String(bytes)))
    request.on('end', () => {
      const action = request.method === 'POST' ? (JSON.parse(body) as { action: string }).action : 'status'
      requested.push(action)
      if (requested.length <= hangUps) {
        if (instead === undefined) request.socket.destroy()
        else response.writeHead(instead.status).end(instead.body)
        return
      }
      response.setHeader('content-type', 'application/json')
      const status = { master: 'm1', ready: true, open: [], masters: [] }
      response.end(JSON.stringify(action === 'begin' ? { lease: LEASE } : status))
    })
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  try {
    await use(`http://127.0.0.1:${(server.address() as AddressInfo).port}`, requested)
  } finally {
    server.closeAllConnections()
    server.close()
  }
}

test('drover maintain retries until --wait expires if the master closes the connection', () =>
  withMaster(2, async (url, requested) => {
    const { code, output } = await DroverProcess.run(
      'maintain',
      '--master',
      url,
      '--wait',
      `${scaled(60)}s`,
      ...COMMAND,
    )
    assert.equal(code, 3, output)
    assert.match(output, /waiting: cannot reach master at/)
    assert.deepEqual(requested.slice(0, 3), ['begin', 'begin', 'begin'])
    assert.ok(requested.includes('end'))
  }))

test('drover maintain without --wait fails immediately and does not run the command', () =>
  withMaster(1, async (url, requested) => {
    const { code, output } = await DroverProcess.run('maintain', '--master', url, ...COMMAND)
    assert.equal(code, 1, output)
    assert.match(output, /cannot reach master at .*maintain\/no-master/)
    assert.deepEqual(requested, ['begin'])
  }))

test('drover maintain does not run the command if the response contains no lease', () =>
  withMaster(
    1,
    async (url, requested) => {
      const { code, output } = await DroverProcess.run('maintain', '--master', url, ...COMMAND)
      assert.equal(code, 75, output)
      assert.match(output, /contains no lease/)
      assert.deepEqual(requested, ['begin'])
    },
    { status: 200, body: '{"jsonrpc":"2.0","id":null,"error":{"code":-32600,"message":"invalid request"}}' },
  ))

test('drover maintain names the option to set if the master requires a secret', () =>
  withMaster(
    1,
    async (url) => {
      const { code, output } = await DroverProcess.run('maintain', '--master', url, '--status')
      assert.equal(code, 1, output)
      assert.match(output, /requires the cluster secret: set --secret-file/)
    },
    { status: 401, body: '' },
  ))
