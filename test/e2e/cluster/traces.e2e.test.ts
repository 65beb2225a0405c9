/**
 * Distributed tracing: a minimal OpenTelemetry collector follows a request from the gateway to the replica
 * that serves it.
 */
import assert from 'node:assert/strict'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import test from 'node:test'
import { scaled, waitFor } from '#test/support/wait.ts'
import { needs } from '#test/support/prerequisites.ts'
import { openRig } from './rig.ts'

const TRACE = '0af7651916cd43dd8448eb211c80319c'
const CALLER = 'b7ad6b7169203331'
const BODY =
  '{"jsonrpc":"2.0","id":1,"method":"eth_getBalance","params":["0x70997970c51812dc3a010c7d01b50e0d17dc79c8","latest"]}'

interface Span {
  readonly service: string
  readonly traceId: string
  readonly spanId: string
  readonly parentSpanId?: string
  readonly name: string
}
interface Export {
  readonly resourceSpans: readonly {
    readonly resource: {
      readonly attributes: readonly {
        readonly key: string
        readonly value: { readonly stringValue: string }
      }[]
    }
    readonly scopeSpans: readonly { readonly spans: readonly Omit<Span, 'service'>[] }[]
  }[]
}

/** Starts a collector that accepts OTLP over HTTP in JSON. */
async function openCollector() {
  const spans: Span[] = []
  const server = createServer((request, response) => {
    let text = ''
    request.on('data', (part: Buffer) => (text += part.toString()))
    request.on('end', () => {
      for (const { resource, scopeSpans } of (JSON.parse(text) as Export).resourceSpans) {
        const service = resource.attributes.find(({ key }) => key === 'service.name')?.value.stringValue ?? ''
        for (const scope of scopeSpans) spans.push(...scope.spans.map((span) => ({ service, ...span })))
      }
      response.end('{}')
    })
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  const { port } = server.address() as AddressInfo
  return {
    url: `http://127.0.0.1:${port}/v1/traces`,
    spans,
    close: () => server.closeAllConnections() ?? server.close(),
  }
}

test('a request has one span at the gateway and one at the replica, in the trace of its caller', {
  ...needs('anvil'),
  timeout: scaled(400_000),
}, async () => {
  const collector = await openCollector()
  const traces = ['--otlp-endpoint', collector.url]
  const rig = await openRig({
    blockTimeMs: 500,
    replicas: 1,
    replicaOptions: traces,
    gatewayOptions: [...traces, '--id', 'g1'],
  })
  try {
    const headers = { 'content-type': 'application/json', traceparent: `00-${TRACE}-${CALLER}-01` }
    const { url } = rig.cluster.gateway
    await waitFor('a response', 60_000, async () => {
      const response = await fetch(url, { method: 'POST', headers, body: BODY })
      return response.ok || undefined
    })
    const [gateway, replica] = await waitFor('both spans', 60_000, () => {
      const ours = collector.spans.filter(({ traceId }) => traceId === TRACE)
      const at = ours.findLast(({ service }) => service === 'drover-gateway')
      const below = ours.find(({ parentSpanId }) => parentSpanId === at?.spanId)
      return at && below && ([at, below] as const)
    })
    assert.deepEqual([gateway.name, gateway.parentSpanId], ['eth_getBalance', CALLER])
    assert.deepEqual([replica.service, replica.name], ['drover-replica', 'eth_getBalance'])
  } finally {
    await rig.close()
    collector.close()
  }
})
