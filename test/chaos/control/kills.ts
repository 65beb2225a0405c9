/**
 * Runs the workload and the linearizability checker of the control store's simulation against
 * three real members, which are killed and paused.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { createPrng, type Prng } from '#base/lib/prng.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { type User, Workload } from '#sim/control/workload.ts'
import { type ControlRig, startControlRig } from '#test/e2e/control/rig.ts'
import { scaled } from '#test/support/wait.ts'
import { faultCode } from '#base/lib/fault.ts'
import type { Context, Violations } from '#test/chaos/chaos.ts'
import { sized } from '#test/support/size.ts'

const TIMEOUT_MS = 5_000
const RECOVERY_MS_MAX = scaled(60_000)

export async function killAndPauseMembers(
  engine: 'drover' | 'etcd',
  { seed, log }: Context,
): Promise<Violations> {
  const clock = createClock()
  const random = createPrng(seed)
  await using rig = await startControlRig(engine)
  const padding = new AbortController()
  const workload = new Workload({
    keys: 8,
    pauseMs: 250,
    leaseMs: 500,
    nowMs: clock.nowMs,
  })
  const userOf = (name: string): User => ({
    control: rig.client(TIMEOUT_MS),
    clock,
    random: random.child(name),
  })
  const users = [userOf('a'), userOf('b'), userOf('c')] as const
  const observers = [userOf('d'), userOf('e')]
  const watching = Promise.all(users.map((user) => workload.watch(user)))
  const [faults] = await Promise.all([
    injectFaults(rig, random, sized(30_000, 600_000)).finally(() => {
      workload.stop()
      padding.abort()
    }),
    engine === 'drover' && padLog(rig, padding.signal),
    ...observers.map((user) => workload.observe(user)),
    ...users.flatMap((user) => [workload.runOperations(user), workload.lock(user)]),
  ])
  const unsettled = await Promise.race([
    workload.settle(users[0]).then(async () => void (await watching)),
    sleep(RECOVERY_MS_MAX, 'the control store did not recover'),
  ])
  const untried = (['locks', 'changes'] as const).filter((name) => workload.counts[name] === 0)
  if (!unsettled) for (const { control } of [...users, ...observers]) control.close()
  log(`${workload.counts.answered} operations on ${engine}, ${faults.kills} kills and ${faults.stops} stops`)
  return [
    ...workload.violations(),
    ...untried.map((name) => `there were no ${name}`),
    ...(unsettled ? [unsettled] : []),
  ]
}

/** Writes about 1 MB a second. The members then compact their logs so often that one that was down needs a snapshot. */
async function padLog(rig: ControlRig, signal: AbortSignal): Promise<void> {
  const control = rig.client(TIMEOUT_MS)
  while (!signal.aborted) {
    await control.write([{ key: 'padding', value: 'p'.repeat(60_000) }]).catch((error: unknown) => {
      if (faultCode(error) !== 'control/unavailable') throw error
    })
    await sleep(50)
  }
  control.close()
}

/**
 * Kills and pauses members. One that exits by itself fails the run, because `rig.leader` waits for all of
 * them.
 */
async function injectFaults(
  rig: ControlRig,
  random: Prng,
  lastsMs: number,
): Promise<{ kills: number; stops: number }> {
  const counts = { kills: 0, stops: 0 }
  for (const endMs = performance.now() + lastsMs; performance.now() < endMs;) {
    await sleep(random.between(500, 5_000))
    const leader = await rig.leader()
    const any = random.pick(rig.members)
    const victims = new Set(
      random.pick([[leader], [leader], [leader], [any], [any], [leader, any], rig.members]),
    )
    await Promise.all(
      [...victims].map(async ({ process }) => {
        const isKill = random.chance(0.5)
        counts[isKill ? 'kills' : 'stops']++
        await (isKill ? process.kill('SIGKILL') : process.signal('SIGSTOP'))
        await sleep(random.between(50, 3_000))
        await (isKill ? process.start() : process.signal('SIGCONT'))
      }),
    )
  }
  await rig.leader()
  return counts
}
