import { readFileSync } from 'node:fs'
import test from 'node:test'
import { waitFor } from '#test/support/wait.ts'
import { createTransport } from './transport.ts'

test('TCP keep-alive is enabled at both ends of an idle connection', {
  skip: process.platform !== 'linux',
}, async (t) => {
  const transport = createTransport()
  const listener = await transport.listen('127.0.0.1:0', () => {})
  t.after(() => listener.close())
  const connection = await transport.connect(listener.address, { timeoutMs: 30_000 })
  t.after(() => connection.close())
  const port = Number(listener.address.split(':')[1]).toString(16).padStart(4, '0')
  // State 01 is "established", and timer 02 is the keep-alive.
  const probed = new RegExp(`:${port} .*01 \\w{8}:\\w{8} 02:`, 'gi')
  await waitFor('two timers', 30_000, () => readFileSync('/proc/net/tcp', 'utf8').match(probed)?.[1])
})
