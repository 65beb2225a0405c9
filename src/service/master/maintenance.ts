/**
 * The operator's side of a *maintenance lease*, the cluster's permission for one node to stall, as it does
 * during a restart. This module acquires the lease from the node's master, runs a command under it, and ends
 * it.
 */
import { sendAdminRequest, describeAuthFailure } from '#service/runtime/ports/master-port.ts'
import { spawn } from 'node:child_process'
import { constants } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import { CLEAR_FINDINGS_PATH } from '#master/admin-server.ts'
import type { MaintenanceStatus } from '#master/maintenance/maintenance.ts'
import type { TextResponse } from '#service/runtime/ports/http-request.ts'

const POLL_INTERVAL_MS = 1_000
/** Request timeout. It is generous because acquiring a lease waits for the feed. */
const REQUEST_TIMEOUT_MS = 30_000
/** How long to keep retrying while the master restarts. */
const MASTER_RESTART_TIMEOUT_MS = 120_000
/** A shell reports a process that was ended by a signal as this number plus that of the signal. */
const SHELL_SIGNAL_CODE = 128
/** The exit code with which a shell reports a command that it cannot find. */
const SHELL_NOT_FOUND_CODE = 127
/** The HTTP status with which a master rejects a maintenance request. */
const HTTP_CONFLICT = 409

interface MaintenanceClient {
  /** Sends a maintenance request, and returns the master's result or its reason for rejecting it. */
  post(body: object): Promise<{ readonly ok: true; readonly value: Record<string, string> } | Rejection>
  /** Fetches the maintenance status. Passing `lease` also reports that the work under it is still running. */
  status(lease?: string): Promise<MaintenanceStatus>
  /** Ends the cluster's findings, and returns their number. */
  clearFindings(): Promise<number>
}

interface Rejection {
  readonly ok: false
  readonly reason: string
}

/**
 * Requests a maintenance lease, retrying for up to `waitMs`, and returns its ID.
 *
 * @throws Fault maintain/rejected, maintain/no-master
 */
export async function acquireLease(
  master: MaintenanceClient,
  request: object,
  waitMs: number,
): Promise<string> {
  const untilMs = performance.now() + waitMs
  let lastMessage = ''

  for (;;) {
    // Retry if the master is unreachable, because it may be restarting. If it granted a lease and the
    // response was lost, the master revokes that lease, because no status request reports it as in use.
    const response = await master.post(request).catch((error: unknown) => {
      if (faultCode(error) !== 'maintain/no-master') throw error
      return error as Fault
    })
    const lease = !(response instanceof Fault) && response.ok ? response.value['lease'] : undefined
    if (lease !== undefined) return lease

    const fault =
      response instanceof Fault ? response : new Fault('maintain/rejected', rejectionReason(response))
    if (performance.now() >= untilMs) throw fault

    if (fault.message !== lastMessage) process.stderr.write(`waiting: ${fault.message}\n`)
    lastMessage = fault.message
    await sleep(POLL_INTERVAL_MS)
  }
}

function rejectionReason(response: Awaited<ReturnType<MaintenanceClient['post']>>): string {
  return response.ok
    ? `master response contains no lease: ${JSON.stringify(response.value)}`
    : response.reason
}

/**
 * Runs the command and returns its exit code. Meanwhile, it warns if fewer other nodes are serving than the
 * lease requires.
 */
export async function runCommand(
  [command, ...args]: readonly string[],
  lease: string,
  master: MaintenanceClient,
): Promise<number> {
  const child = spawn(command as string, args, { stdio: 'inherit' })
  const { promise, resolve } = Promise.withResolvers<number>()
  child.once('error', (error) => {
    process.stderr.write(`cannot start ${command}: ${error.message}\n`)
    resolve(SHELL_NOT_FOUND_CODE)
  })
  child.once('exit', (code, signal) => resolve(shellExitCode(code, signal)))

  // Ignore Ctrl-C, which a terminal also sends to the command. This process must outlive the command to
  // release the lease.
  const ignore = (): void => {}
  process.on('SIGINT', ignore)

  // Poll the master while the command runs, which also reports that the lease is still in use.
  let hasExited = false
  let wasAlone = false
  const watch = (async () => {
    while (!hasExited) {
      const status = await master.status(lease).catch(() => undefined) // the master may be restarting
      const isAlone = status?.open.some((one) => one.tooFewClients && one.lease === lease) === true
      if (isAlone && !wasAlone) process.stderr.write('warning: no other node is serving\n')
      wasAlone = isAlone
      await Promise.race([promise, sleep(POLL_INTERVAL_MS, undefined, { ref: false })])
    }
  })()

  const code = await promise
  hasExited = true
  await watch
  process.off('SIGINT', ignore)
  return code
}

/** Returns the exit code that a shell reports for a child process: its own, or 128 plus its signal number. */
export function shellExitCode(code: number | null, signal: NodeJS.Signals | null): number {
  return code ?? SHELL_SIGNAL_CODE + (signal === null ? 0 : constants.signals[signal])
}

/** Ends the maintenance, and waits until the node serves again and the lease is closed. */
export async function endMaintenance(lease: string, master: MaintenanceClient): Promise<void> {
  // Wait until the master is ready, because the maintenance may have restarted it.
  await withRetries(() => master.status(lease))
  const ended = await withRetries(() => master.post({ action: 'end', lease }))
  if (!ended.ok)
    process.stderr.write(`${ended.reason}: another operator released the lease, or the master restarted\n`)

  let hasPrinted = false
  for (;;) {
    const status = await withRetries(() => master.status())
    if (!status.open.some((one) => one.lease === lease)) return

    if (!hasPrinted) process.stderr.write('waiting for the node to serve again\n')
    hasPrinted = true
    await sleep(POLL_INTERVAL_MS)
  }
}

/**
 * Retries a request, because the maintenance may have restarted the master too.
 *
 * @throws Fault maintain/no-master
 */
async function withRetries<T>(send: () => Promise<T>): Promise<T> {
  const untilMs = performance.now() + MASTER_RESTART_TIMEOUT_MS
  for (;;) {
    try {
      return await send()
    } catch (error) {
      if (performance.now() > untilMs) throw error
      await sleep(POLL_INTERVAL_MS)
    }
  }
}

/** Connects to the maintenance endpoint on a master's HTTP port. */
export function createMaintenanceClient(url: string, secret: string | undefined): MaintenanceClient {
  const send = async (path: string, body?: object): Promise<TextResponse> => {
    const endpoint = new URL(path, url)
    let response: TextResponse
    try {
      response = await sendAdminRequest(endpoint, {
        ...(body && { body }),
        secret,
        timeoutMs: REQUEST_TIMEOUT_MS,
      })
    } catch (cause) {
      throw new Fault(
        'maintain/no-master',
        `cannot reach master at ${url}: ${messageOf(cause)}`,
        {},
        { cause },
      )
    }

    if (response.status === 401)
      throw new Fault('maintain/no-master', `the master at ${url} ${describeAuthFailure(secret)}`)
    return response
  }

  const bodyOf = ({ text }: TextResponse): unknown => {
    try {
      return JSON.parse(text)
    } catch (cause) {
      const message = `the response from ${url} is not JSON: check that --master is a master's HTTP port`
      throw new Fault('maintain/no-master', message, {}, { cause })
    }
  }

  return {
    async post(body) {
      const response = await send('/maintenance', body)
      const { text } = response
      if (response.status !== 200 && response.status !== HTTP_CONFLICT)
        throw new Fault(
          'maintain/no-master',
          `${url} responded with HTTP ${response.status}: ${text.slice(0, 200)}`,
        )

      const value = bodyOf(response) as Record<string, string>
      if (response.status === 200) return { ok: true, value }
      return { ok: false, reason: value['error'] ?? 'rejected' }
    },
    async clearFindings() {
      const { status, text } = await send(CLEAR_FINDINGS_PATH, {})
      if (status !== 200 || !/^\d+$/.test(text.trim()))
        throw new Fault('maintain/no-master', `${url} responded with HTTP ${status}: ${text.slice(0, 200)}`)
      return Number(text)
    },
    async status(lease) {
      const response = await send(lease === undefined ? '/maintenance' : `/maintenance?lease=${lease}`)
      if (response.status !== 200)
        throw new Fault('maintain/no-master', `${url} responded with HTTP ${response.status}`)

      const status = bodyOf(response) as MaintenanceStatus
      if (!status.ready)
        throw new Fault(
          'maintain/no-master',
          `the master at ${url} is still catching up with the feed: try again shortly`,
        )
      return status
    },
  }
}
