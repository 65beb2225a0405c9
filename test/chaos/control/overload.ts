/**
 * An overloaded control store. Each of its three members is limited to 128 MB. The run
 * measures how many batches the store can serve, then offers ten times that rate without waiting for
 * responses. Finally it writes new keys until the store is full.
 */
import { connect, type Socket } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { AUTHORIZATION, type ControlRig, startControlRig } from '#test/e2e/control/rig.ts'
import { openMemoryCgroup } from '#test/chaos/memory-cgroup.ts'
import type { Context, Violations } from '#test/chaos/chaos.ts'
import { sized } from '#test/support/size.ts'

const LIMIT_BYTES = 128_000_000
const OVERLOAD = 10
const CONNECTIONS_MAX = 1_000
const BATCHES = 250

export async function overloadControlStore({ ends, log }: Context): Promise<Violations> {
  const groups = [1, 2, 3].map((id) =>
    ends.adopt(openMemoryCgroup(`control-${id}`, LIMIT_BYTES), (group) => group.remove()),
  )
  await using rig = await startControlRig('drover', { groups: groups.map(({ procs }) => procs) })
  const counts = await overload(rig, sized(8, 30))
  log(JSON.stringify({ ...counts, peakBytes: Math.max(...groups.map((group) => group.peakBytes())) }))
  const checks = {
    'a member exited': rig.members.some(({ process }) => !process.isRunning),
    'no request was rejected': counts.refused === 0,
    'nothing was served': counts.served === 0,
    'a request got no response, or a status other than 200 or 503': counts.broken > 0,
  }
  return Object.entries(checks).flatMap(([what, isSo]) => (isSo ? what : []))
}

async function overload(rig: ControlRig, seconds: number) {
  const same = [batchOf(0)]
  const growing = Array.from({ length: BATCHES }, (_, n) => batchOf(n))
  const calm = { perSecond: Number.POSITIVE_INFINITY, connections: 16, seconds: 3 }
  await offer(rig, same, calm)
  const capacity = Math.round((await offer(rig, same, calm)).served / calm.seconds)
  const flood = { perSecond: OVERLOAD * capacity, connections: CONNECTIONS_MAX, seconds }
  const { served, refused, broken } = await offer(rig, same, flood)
  const filling = await offer(rig, growing, flood)
  const control = rig.client()
  await control.write([{ key: '0/0/0', value: null }]).finally(() => control.close())
  const times = Number(((served + refused) / seconds / capacity).toFixed(1))
  return { capacity, times, served, refused, broken: broken + filling.broken, refusedAsFull: filling.full }
}

/**
 * Builds a request that writes 1,024 small keys. It must cost the store far more than the sender, or one
 * machine could not overload the store.
 */
function batchOf(n: number): Buffer {
  const commands = Array.from({ length: 64 }, (_, i) => ({
    kind: 'write',
    puts: Array.from({ length: 16 }, (_, k) => ({ key: `${n}/${i}/${k}`, value: 'value' })),
  }))
  const body = JSON.stringify({ commands })
  return Buffer.from(
    `POST /run HTTP/1.1\r\nhost: localhost\r\nauthorization: ${AUTHORIZATION}\r\ncontent-length: ${body.length}\r\n\r\n${body}`,
  )
}

async function offer(
  rig: ControlRig,
  requests: readonly Buffer[],
  { perSecond, connections, seconds }: Record<'perSecond' | 'connections' | 'seconds', number>,
) {
  const { port } = await rig.leader()
  const counts = { served: 0, refused: 0, broken: 0, full: 0 }
  const idle = new Set<Socket>()
  const busy = new Set<Socket>()
  const open = (): Socket => {
    const socket = connect({ host: '127.0.0.1', port, noDelay: true }).setEncoding('latin1')
    let response = ''
    socket.on('data', (text: string) => {
      response += text
      if (!/[\]}]\n$/.test(response)) return
      if (response.startsWith('200', 9)) counts.served++
      else if (response.startsWith('503', 9)) counts.refused++
      else counts.broken++
      if (response.includes('"full"')) counts.full++
      busy.delete(socket)
      if (response.includes('connection: close')) socket.destroy()
      else idle.add(socket)
      response = ''
    })
    return socket
      .on('error', () => {})
      .on('close', () => idle.delete(socket) || (counts.broken += Number(busy.delete(socket))))
  }
  const begunMs = performance.now()
  const elapsed = (): number => (performance.now() - begunMs) / 1_000
  for (let sent = 0; elapsed() < seconds; await sleep(1)) {
    while (sent < perSecond * elapsed() && busy.size < connections) {
      const [socket = open()] = idle
      idle.delete(socket)
      busy.add(socket)
      socket.write(requests[sent++ % requests.length] as Buffer)
    }
  }
  while (busy.size > 0 && elapsed() < seconds + 30) await sleep(10)
  for (const socket of [...idle, ...busy]) socket.destroy()
  return { ...counts, broken: counts.broken + busy.size }
}
