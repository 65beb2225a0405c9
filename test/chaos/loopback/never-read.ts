/**
 * Callers ask a gateway for three times its memory over each of HTTP/1.1, HTTP/2 and WebSocket, and never read.
 * The gateway must stay within `--max-memory`, and serve a caller that reads.
 */
import { once } from 'node:events'
import { connect as connectHttp2 } from 'node:http2'
import { connect } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { WebSocket } from 'ws'
import { postHead } from '#test/chaos/dos/attacks.ts'
import { anonymousBytes } from '#test/chaos/processes.ts'
import { result } from '#test/support/json-rpc.ts'
import { sized } from '#test/support/size.ts'
import type { LoopbackFault } from './rig.ts'

const MIB = 1024 * 1024
const MEMORY_BYTES = 512 * MIB
const CODE_ADDRESS = '0xc0c0c0c0c0c0c0c0c0c0c0c0c0c0c0c0c0c0c0c0'
const CODE = `0x${'5b'.repeat(24_576)}` as const
const PARAMS = [CODE_ADDRESS, 'latest']
/** Its response of 10 MB is more than the system buffers for a connection. */
const BATCH = JSON.stringify(
  Array.from({ length: 200 }, (_, id) => ({ jsonrpc: '2.0', id, method: 'eth_getCode', params: PARAMS })),
)
const CALLERS = 40
const BATCHES_EACH = 4
const CALLER_EVERY_MS = 200
const SAMPLE_EVERY_MS = 50
const ignore = (): void => {}

/** Each function sends a caller's batches, and returns the function that disconnects it. */
const PROTOCOLS: Record<string, (url: URL) => Promise<() => void>> = {
  async 'HTTP/1.1'({ hostname, port }) {
    const sockets = Array.from({ length: BATCHES_EACH }, () => connect(Number(port), hostname))
    for (const socket of sockets) socket.on('error', ignore).write(postHead('', BATCH.length) + BATCH)
    return () => sockets.forEach((socket) => socket.destroy())
  },
  async 'HTTP/2'(url) {
    const session = connectHttp2(url).on('error', ignore)
    for (let i = 0; i < BATCHES_EACH; i++)
      session
        .request({ ':method': 'POST', 'content-type': 'application/json' })
        .on('error', ignore)
        .end(BATCH)
    return () => session.destroy()
  },
  async WebSocket({ host }) {
    const socket = new WebSocket(`ws://${host}`).on('error', ignore)
    await once(socket, 'open')
    socket.pause()
    for (let i = 0; i < BATCHES_EACH; i++) socket.send(BATCH)
    return () => socket.terminate()
  },
}

export const neverRead: LoopbackFault = {
  setup: {
    gatewayOptions: ['--max-memory', String(MEMORY_BYTES)],
    alloc: { [CODE_ADDRESS]: { balance: '0x0', code: CODE } },
  },
  blockMs: 2_000,
  async inject({ chain, ends, log }) {
    const { url, process } = chain.cluster.gateway
    const violations: string[] = []
    let peakBytes = 0
    const watch = setInterval(() => {
      if (process.isRunning) peakBytes = Math.max(peakBytes, anonymousBytes(process.pid))
    }, SAMPLE_EVERY_MS)
    ends.defer(() => clearInterval(watch))

    for (const [name, send] of Object.entries(PROTOCOLS)) {
      using callers = new DisposableStack()
      peakBytes = 0
      for (let i = 0; i < CALLERS; i++, await sleep(CALLER_EVERY_MS)) callers.defer(await send(new URL(url)))
      await sleep(sized(5_000, 60_000))

      const code = await result(url, 'eth_getCode', PARAMS).catch(String)
      if (code !== CODE) violations.push(`${name}: a caller that reads got ${String(code).slice(0, 200)}`)

      const peak = `${name}: the gateway peaked at ${Math.round(peakBytes / MIB)} MiB`
      log(peak)
      if (peakBytes > MEMORY_BYTES) violations.push(peak)
    }
    return violations
  },
}
