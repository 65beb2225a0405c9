import { createClock } from '#base/io/node/clock/clock.ts'
import { transportContract } from '#base/io/net/transport.contract.ts'
import { createMemoryTransport } from './memory-transport.ts'

transportContract('transport in memory', () => {
  const transport = createMemoryTransport(createClock())
  return { listening: transport, calling: transport, address: 'host:1', end: () => {} }
})
