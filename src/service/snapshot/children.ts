/** Starts a role as a child process of a command, and waits for a replica to finish syncing. */
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { superviseChild } from '#service/runtime/lifecycle/supervisor.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import type { Logger } from '#base/io/logger.ts'
import type { OptionTable } from '#base/lib/options.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { ProgressCallback } from '#cluster/snapshot/repository/verify.ts'
import { httpRequest } from '#service/runtime/ports/http-request.ts'

const POLL_INTERVAL_MS = 1_000
const REQUEST_TIMEOUT_MS = 5_000
const MAIN = fileURLToPath(new URL('../../cli/main.ts', import.meta.url))

/**
 * Converts text, list and switch options to environment variables for a child process. Flags would expose
 * secrets, because other users can read a command line.
 */
export function toEnvironment<T extends OptionTable>(
  table: T,
  values: Readonly<Record<keyof T, unknown>>,
): Record<string, string> {
  const variables: Record<string, string> = {}
  for (const [name, { flag }] of Object.entries(table)) {
    const value = String(values[name] || '')
    if (value !== '') variables[`DROVER_${flag.toUpperCase().replaceAll('-', '_')}`] = value
  }
  return variables
}

/**
 * Starts `drover ARGS…` as a child process that stops with the scope. Once it has exited, `ready` and `check`
 * throw Fault dev/role-failed.
 */
export function startRole(
  name: string,
  args: readonly string[],
  deps: {
    readonly variables: Readonly<Record<string, string>>
    readonly log: Logger
    readonly scope: Scope
  },
): { readonly ready: Promise<unknown>; check(): void } {
  const { variables, log, scope } = deps
  let failure: Fault | undefined
  const onExit = (reason: string): Fault => {
    failure = new Fault('dev/role-failed', `${name} exited (${reason}): see its output above`)
    return failure
  }

  const child = superviseChild(name, [MAIN, ...args], {
    log,
    restart: () => false,
    onExit,
    variables: () => variables,
  })
  scope.defer(() => child.stop())

  return {
    ready: child.ready,
    check() {
      if (failure !== undefined) throw failure
    },
  }
}

/** Waits until the replica at an HTTP address is ready and has finished state sync. */
export async function waitUntilSynced(url: string, step: ProgressCallback): Promise<void> {
  let successes = 0
  for (;;) {
    // `ready` is the response, or the error message if the request has failed.
    const ready = await httpRequest(new URL('/ready', url), { timeoutMs: REQUEST_TIMEOUT_MS }).catch(
      messageOf,
    )
    const isReady = typeof ready !== 'string' && ready.status === 200
    const metrics = isReady ? await fetchText(url, '/metrics') : undefined
    const share = metrics === undefined ? 0 : syncProgressIn(metrics)

    // Require two successes in a row, because state sync starts shortly after the replica becomes ready.
    successes = share === 1 ? successes + 1 : 0
    if (successes === 2) return

    await step(`waiting for the replica at ${url}${typeof ready === 'string' ? `: ${ready}` : ''}`, share)
    await sleep(POLL_INTERVAL_MS)
  }
}

/** Returns the progress of state sync in a replica's metrics, from 0 to 1. A replica that syncs no state counts as 1. */
function syncProgressIn(metrics: string): number {
  return Number(/^drover_replica_state_sync_progress_ratio (\S+)/m.exec(metrics)?.[1] ?? 1)
}

/** Fetches the body at a path of the replica. Returns undefined unless the request succeeds. */
async function fetchText(url: string, path: string): Promise<string | undefined> {
  const response = await httpRequest(new URL(path, url), { timeoutMs: REQUEST_TIMEOUT_MS }).catch(
    () => undefined,
  )
  return response?.status === 200 ? response.text : undefined
}
