import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test } from 'node:test'
import { WebSocket } from 'ws'
import { gatewayCommand } from '#cli/gateway/gateway.ts'
import { parseOptions } from '#service/options/parse.ts'
import { loadAddon } from '#service/runtime/wasm.ts'
import { createRuntime } from '#service/runtime/runtime.ts'
import type { ChainEvents, Consumer } from '#ethereum/rpc/subscriptions/chain-events.ts'
import type { Cursor } from '#ethereum/rpc/subscriptions/resume/cursor.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { openHarness, rpc } from '#gateway/testing/harness.ts'
import { openPorts } from './ports.ts'

type Values = Parameters<typeof openPorts>[0] & Parameters<typeof createRuntime>[1]

const addon = loadAddon()
const skip = addon === undefined && 'this platform has no native addon'

test('openPorts sends WebSocket notifications through the native addon', { skip }, async (t) => {
  const sendAll = t.mock.method(addon ?? assert.fail(), 'sendAll')
  const values = parseOptions(gatewayCommand.options, { args: ['--port', '0'], environment: {} })
    .values as unknown as Values
  const runtime = createRuntime('test', values)
  await using stage = await openHarness({ replicas: [{ respond: () => undefined }] })
  const { gateway } = stage
  const consumers: Consumer[] = []
  const events: ChainEvents = {
    ...gateway.sockets.events,
    open: (_id, _interest, one) => consumers.push(one),
  }
  await using _ = runtime.scope
  const {
    urls: { http },
  } = await openPorts(
    values,
    { ...gateway, sockets: { ...gateway.sockets, events } },
    { ...runtime, collectReports: async () => '' },
  )
  const user = new WebSocket(String(http))
  await once(user, 'open')
  user.send(JSON.stringify(rpc('eth_subscribe', ['newHeads'])))
  await once(user, 'message')

  consumers[0]?.notify(utf8('"a head"'), {} as Cursor)

  assert.match(String(await once(user, 'message')), /a head/)
  assert.equal(sendAll.mock.callCount(), 1)
})
