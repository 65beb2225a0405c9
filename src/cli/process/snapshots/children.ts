/** Roles that a command starts and waits for. */
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { superviseChild } from '#cli/dev/supervisor.ts'
import { Fault } from '#kernel/fault.ts'
import type { Logger } from '#ports/logger.ts'
import type { OptionTable } from '#ports/options.ts'
import type { Scope } from '#ports/scope.ts'
import type { Step } from '#roles/snapshots/repository/verify.ts'

const [LOOK_EVERY_MS, ANSWER_MS] = [1_000, 5_000]
const MAIN = fileURLToPath(new URL('../../main.ts', import.meta.url))

/** Texts, lists and switches as environment variables, because other users can read a command line. */
export function passedOn<T extends OptionTable>(
  table: T,
  values: Readonly<Record<keyof T, unknown>>,
): Record<string, string> {
  return Object.fromEntries(
    Object.entries(table)
      .map(([name, { flag }]) => [
        `DROVER_${flag.toUpperCase().replaceAll('-', '_')}`,
        String(values[name] || ''),
      ])
      .filter(([, value]) => value !== ''),
  )
}

/** It stops with the scope. `check` and `ready` throw Fault dev/role-failed once it has ended. */
export function startRole(
  name: string,
  words: readonly string[],
  parts: {
    readonly variables: Readonly<Record<string, string>>
    readonly log: Logger
    readonly scope: Scope
  },
): { readonly ready: Promise<unknown>; check(): void } {
  const { variables, log, scope } = parts
  let failure: Fault | undefined
  const onExit = (reason: string): Fault =>
    (failure = new Fault('dev/role-failed', `${name} has ended (${reason}): its own message stands above`))
  const child = superviseChild(name, [MAIN, ...words], { log, restart: () => false, onExit, variables })
  scope.defer(() => child.stop())
  return {
    ready: child.ready,
    check() {
      if (failure !== undefined) throw failure
    },
  }
}

/** Waits until the replica at an HTTP address is ready, and has all the state that it copies. */
export async function untilWhole(url: string, step: Step): Promise<void> {
  const get = (path: string): Promise<string | undefined> =>
    fetch(new URL(path, url), { signal: AbortSignal.timeout(ANSWER_MS) })
      .then(async (page) => page.text().then((text) => (page.ok ? text : undefined)))
      .catch(() => undefined) // it is not there yet
  // Twice in a row, because the copier begins a moment after the replica is ready.
  for (let times = 0; ; await sleep(LOOK_EVERY_MS)) {
    const metrics = (await get('/ready')) === undefined ? undefined : await get('/metrics')
    const share =
      metrics === undefined ? 0 : Number(/^drover_replica_state_copied_ratio (\S+)/m.exec(metrics)?.[1] ?? 1)
    times = share === 1 ? times + 1 : 0
    if (times === 2) return
    await step(`waiting for the replica at ${url}`, share)
  }
}
