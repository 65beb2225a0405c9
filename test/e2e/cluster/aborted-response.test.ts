/**
 * A streamed response that cannot be completed must not look complete to the caller, and must be counted so
 * that operators see it.
 */
import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import test from 'node:test'
import '#test/support/wasm.ts'
import type { ByteStream } from '#base/lib/byte-stream.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import { createHttpServer } from '#base/io/node/http/server.ts'
import { createDirectory } from '#cluster/link/directory.ts'
import { silent } from '#base/io/logger.ts'
import { mailboxPair } from '#base/io/testing/mailbox-pair.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { openScope } from '#base/lib/scope.ts'
import { createMemoryTransport } from '#base/io/testing/memory-transport.ts'
import { connectRaw } from '#base/io/testing/raw-http.ts'
import { createVirtualClock, type VirtualClock } from '#base/io/testing/virtual-clock.ts'
import type { QueueMethods } from '#replica/rpc/compute/compute-messages.ts'
import { startRpcService } from '#replica/rpc/server/rpc-service.ts'
import { createOwnPort, type OwnPort } from '#service/replica/own-port/own-port.ts'
import { startGateway } from '#gateway/gateway.ts'
import { echoHead, headAt, SECRET, startStubReplica } from '#gateway/testing/stub-replica.ts'
import { openStore } from '#store/open-store.ts'
import { SHARED_STATUS_BYTES, createSharedStatus } from '#store/progress/shared-status.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { GATEWAY_DEFAULTS } from '#gateway/testing/defaults.ts'
import { REPLICA_DEFAULTS } from '#replica/testing/defaults.ts'
import { Channel, type ChannelMessage, type ChannelMailbox } from '#base/io/channel.ts'

const BODY_BYTES_MAX = 1_000
const BODY = '{"jsonrpc":"2.0","id":1,"method":"trace_filter","params":[{}]}'
const FIRST_PAGE = '{"jsonrpc":"2.0","id":1,"result":["the first page"'
const REQUEST = `POST / HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\nContent-Length: ${BODY.length}\r\n\r\n${BODY}`

/** Returns everything that a caller receives until its connection closes. */
async function receive({ handle, gate, onBroken }: OwnPort, clock: VirtualClock): Promise<string> {
  const serverOptions = { host: '127.0.0.1', port: 0, bodyBytesMax: BODY_BYTES_MAX }
  const listener = await createHttpServer().listen({ ...serverOptions, gate, onBroken }, handle)
  const client = connectRaw(listener.port)
  client.send(REQUEST)
  const received = client.text()
  let isOver = false
  const over = received.finally(() => (isOver = true))
  while (!isOver) {
    await clock.advance(10)
    await sleep(1)
  }
  await listener.close({ graceMs: 0 })
  return over
}

function assertAborted(received: string): void {
  assert.match(received, /^HTTP\/1.1 200 /)
  assert.ok(received.endsWith(`\r\n${FIRST_PAGE}\r\n`), `the last chunk is missing: ${received}`)
}

test('a gateway closes the connection and counts it when a replica aborts a streamed response', async () => {
  const clock = createVirtualClock()
  const transport = createMemoryTransport(clock)
  const scope = openScope('test')
  const replica = await startStubReplica({ address: 'r:1', at: headAt(5) }, { transport, clock })
  const pages = [utf8(FIRST_PAGE)]
  const stream: ByteStream = {
    next() {
      const page = pages.shift()
      if (page === undefined) throw new Error('its block was reorged out')
      return [page]
    },
    cancel: () => assert.fail('the response was already aborted'),
  }
  replica.respond = (body, { head }) => ({ ...echoHead(body, head), items: [{ kind: 'streamed', stream }] })
  const meter = createMeterRegistry()
  const gateway = startGateway(
    {
      ...GATEWAY_DEFAULTS,
      id: 'test',
      secret: SECRET,
      bodyBytesMax: BODY_BYTES_MAX,
      requestTimeMaxMs: 5_000,
      callerRequestsMax: 10,
      requestsInFlightMax: 10,
      requestsQueuedMax: 10,
    },
    {
      transport,
      clock,
      meter,
      random: createPrng(1),
      log: silent,
      directory: createDirectory({ replica: ['r:1'], master: [] }),
    },
    scope,
  )
  await clock.advance(50)
  assertAborted(await receive(gateway, clock))
  assert.match(meter.render(), /^drover_gateway_responses_aborted_total 1$/m)
  await scope.close()
})

test('a replica closes the connection and counts it when the next page of a response fails', async () => {
  const clock = createVirtualClock()
  const scope = openScope('test')
  const chain = createChainBuilder()
  const store = openStore(memoryKeyValue(), { compress: stored })
  store.initialise(chain.identity, chain.genesis)
  const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  sharedStatus.setReady()
  const meter = createMeterRegistry()
  const service = await startRpcService(
    {
      ...REPLICA_DEFAULTS,
      id: 'r',
      link: 'r:1',
      secret: SECRET,
      clientVersion: 'test',
      callGasMax: 1_000_000,
      callTimeMaxMs: 5_000,
      cacheBytes: 0,
      bodyBytesMax: BODY_BYTES_MAX,
      requestTimeMaxMs: 30_000,
      callerRequestsMax: 10,
    },
    {
      sharedStatus,
      meter,
      config: chain.genesis.config,
      random: createPrng(1),
      log: silent,
      openStore: () => store,
      applier: {
        post: () => {},
        onMessage: (take) => take({ method: 'update', argument: { kind: 'opened' } }),
      },
      transport: createMemoryTransport(clock),
      clock,
      compute: failingAfterOnePage(),
    },
    scope,
  )
  await service.storeOpened
  const deps = { service, sharedStatus, clock, meter, random: createPrng(1), log: silent }
  assertAborted(await receive(createOwnPort({ ...REPLICA_DEFAULTS, id: 'r' }, deps, scope), clock))
  assert.match(meter.render(), /^drover_replica_responses_aborted_total 1$/m)
  await scope.close()
})

function failingAfterOnePage(): ChannelMailbox {
  const [ours, theirs] = mailboxPair<ChannelMessage>()
  const item = { kind: 'encoded', parts: [utf8(FIRST_PAGE)] } as const
  new Channel<QueueMethods>(ours).serve({
    run: async ({ call }) =>
      call.paging?.from === undefined ? { kind: 'responded', item, next: { number: 1 } } : { kind: 'failed' },
    cancel() {},
  })
  return theirs
}
