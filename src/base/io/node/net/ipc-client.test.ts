import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createServer, type Server, type Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { createIpcClient } from './ipc-client.ts'

const client = createIpcClient()
const limits = { timeoutMs: 60_000, messageBytesMax: 4_000_000 }
let folder: string
let server: Server
let url: string

/** Responds to a message with the behaviour that the message names. */
function respond(socket: Socket, text: string): void {
  if (text === 'two') socket.write('first\nsecond\n')
  else if (text === 'large')
    socket.write(`{"jsonrpc":"2.0","id":7,"result":"${'x'.repeat(limits.messageBytesMax)}"}\nnext\n`)
  else if (text === 'go away') socket.end()
  else if (text.startsWith('x')) socket.write(`${'é'.repeat(Number(text.slice(1)) / 2)}\n`)
  else socket.write(`echo ${text}\n`)
}

before(async () => {
  folder = mkdtempSync(join(tmpdir(), 'text-socket-'))
  url = `ipc:${join(folder, 'geth.ipc')}`
  server = createServer((socket) => {
    socket.write('wel')
    setTimeout(() => socket.write('come\n'), 5)
    socket.on('data', (data) => {
      for (const line of String(data).split('\n').filter(Boolean)) respond(socket, line)
    })
  })
  await new Promise<void>((listening) => server.listen(join(folder, 'geth.ipc'), listening))
})
after(() => {
  server.close()
  rmSync(folder, { recursive: true })
})

/** Sends a message after the welcome, and closes after `count` further messages. */
async function talk(send: string, count = 1): Promise<{ texts: string[]; lost: unknown }> {
  const connection = await client.connect(url, limits)
  const { promise, resolve } = Promise.withResolvers<unknown>()
  const texts: string[] = []
  await new Promise((later) => setTimeout(later, 20)) // messages that arrive before the handler is set must not be lost
  connection.onLost(resolve)
  connection.onMessage((text) => {
    if (texts.push(text) === 1) connection.send(send)
    else if (texts.length > count) connection.close()
  })
  return { texts, lost: await promise }
}

test('the IPC client reassembles fragmented messages in order', async () => {
  assert.deepEqual((await talk('hello')).texts, ['welcome', 'echo hello'])
  assert.deepEqual((await talk('two', 2)).texts, ['welcome', 'first', 'second'])
  const { texts } = await talk('x3000000')
  assert.equal(texts[1], 'é'.repeat(1_500_000))
})

test('the IPC client fails only the call whose response is oversized', async () => {
  const { texts } = await talk('large', 2)
  assert.deepEqual(JSON.parse(texts[1] ?? ''), {
    jsonrpc: '2.0',
    id: 7,
    error: { code: -32003, message: 'response too large' },
  })
  assert.equal(texts[2], 'next')
})

test('the IPC client closes the connection on any other oversized message', async () => {
  const { texts, lost } = await talk('x4000002')
  assert.deepEqual(texts, ['welcome'])
  assert.match(String(lost), /exceeds 4000000 bytes/)
})

test('the IPC client reports the loss when the node closes the socket', async () => {
  assert.match(String((await talk('go away')).lost), /closed the connection/)
})

test('the IPC client explains why a socket cannot be opened', async () => {
  const code = 'net/unreachable'
  await assert.rejects(client.connect('ipc:/nowhere/geth.ipc', limits), {
    code,
    message: /Start the node/,
  })
  const file = join(folder, 'file')
  writeFileSync(file, '')
  await assert.rejects(client.connect(`ipc:${file}`, limits), { code, message: /no process is listening/ })
})
