/**
 * `drover maintain`: runs a command that takes an execution client out of service, such as a restart. It
 * first acquires a maintenance lease from the client's master, which ensures that another client is serving
 * and that no other is under maintenance.
 */
import type { ClusterContext } from '#cluster-file/machine.ts'
import { formatColumns } from '#options/format.ts'
import { installCommittedWasm } from '#runtime/wasm.ts'
import { sendAdminRequest, describeAuthFailure } from '#runtime/master-port.ts'
import { resolveSecret, secretOptions } from '#runtime/secret.ts'
import { spawn } from 'node:child_process'
import { constants } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import { Fault, faultCode, messageOf } from '#lib/fault.ts'
import type { OptionTable } from '#lib/options.ts'
import type { MaintenanceStatus } from '#master/maintenance/maintenance.ts'
import { defineCommand } from '#cli/command.ts'
import type { TextResponse } from '#runtime/http-request.ts'

const options = {
  masterUrl: {
    flag: 'master',
    type: 'text',
    address: 'master',
    default: 'http://127.0.0.1:8640',
    value: 'url',
    help: "HTTP address of the execution client's master",
  },
  reason: {
    flag: 'reason',
    type: 'text',
    value: 'text',
    help: 'Reason to record in the logs of the other masters (default: the command)',
  },
  waitMs: {
    flag: 'wait',
    type: 'duration',
    default: '0s',
    min: 0,
    max: 86_400_000,
    help: 'How long to keep retrying if the lease is denied',
  },
  alarmAfterMs: {
    flag: 'alert-after',
    type: 'duration',
    default: '1h',
    min: 1_000,
    max: 604_800_000,
    help: 'Raise an alert if the maintenance takes longer than this. The lease stays open',
  },
  override: {
    flag: 'force',
    type: 'switch',
    help: 'Proceed even if no other client is available. Callers may see a stale head',
  },
  release: {
    flag: 'release',
    type: 'text',
    value: 'lease',
    help: 'Release a lease whose command is no longer running',
  },
  status: { flag: 'status', type: 'switch', help: 'Show the open leases and the state of each client' },
} as const satisfies OptionTable

const POLL_INTERVAL_MS = 1_000
/** Request timeout. It is generous because acquiring a lease waits for the feed. */
const REQUEST_TIMEOUT_MS = 30_000
/** How long to keep retrying while the master restarts. */
const MASTER_RESTART_TIMEOUT_MS = 120_000
const SHELL_SIGNAL_CODE = 128

interface MaintenanceClient {
  /** Sends a maintenance request, and returns the master's result or its reason for rejecting it. */
  post(body: object): Promise<{ readonly ok: true; readonly value: Record<string, string> } | Rejection>
  /** Fetches the maintenance status. Passing `lease` also reports that the work under it is still running. */
  status(lease?: string): Promise<MaintenanceStatus>
}

interface Rejection {
  readonly ok: false
  readonly reason: string
}

export const maintainCommand = defineCommand({
  name: 'maintain',
  description:
    "Acquires a maintenance lease, runs the command, waits for the client to serve again, and exits with the command's exit code. The lease requires that another client is at the head and none is under maintenance. If it is denied, the exit code is 75.",
  operands: '[-- <command>]',
  examples: [
    'drover maintain --wait 10m -- systemctl restart geth',
    'drover maintain --master http://127.0.0.1:8640 --status',
  ],
  options: { ...options, ...secretOptions },
  async run({ values, operands, origins, cluster }) {
    installCommittedWasm() // authentication needs its hash functions
    const master = createMaintenanceClient(values.masterUrl, resolveSecret(values))
    if (values.status) {
      process.stdout.write(renderStatus(await master.status()))
      return
    }
    if (values.release !== undefined) {
      const ended = await master.post({ action: 'release', lease: values.release })
      if (!ended.ok) throw new Fault('maintain/rejected', ended.reason)
      return
    }
    if (operands.length === 0)
      throw new Fault('options/missing', 'no command to run; usage: drover maintain --master URL -- COMMAND')
    if (cluster !== undefined && origins.masterUrl === 'cluster file') requireOwnMaster(cluster)
    const { alarmAfterMs, override } = values
    const reason = values.reason ?? operands.join(' ').slice(0, 200)
    const lease = await acquireLease(
      master,
      { action: 'begin', reason, alarmAfterMs, override },
      values.waitMs,
    )
    process.exitCode = await runCommand(operands, lease, master)
    await endMaintenance(lease, master)
  },
})

/**
 * Any master can show or release a lease, but a new one is for the node of the master that grants it.
 *
 * @throws Fault options/machine if the cluster file has no master on this machine
 */
function requireOwnMaster({ file, machine }: ClusterContext): void {
  if (file.machines.length === 0 || machine?.roles.includes('master')) return
  const names = file.machines.flatMap(({ name, roles }) => (roles.includes('master') ? name : []))
  throw new Fault(
    'options/machine',
    `${machine?.name ?? 'this machine'} runs no master: run this on the machine of the node, ${names.join(' or ')}, or name its master with --master`,
  )
}

/**
 * Requests a maintenance lease, retrying for up to `waitMs`, and returns its ID.
 *
 * @throws Fault maintain/rejected, maintain/no-master
 */
async function acquireLease(master: MaintenanceClient, request: object, waitMs: number): Promise<string> {
  const untilMs = performance.now() + waitMs
  for (let lastMessage = ''; ; ) {
    const response = await master.post(request).catch((error: unknown) => {
      if (faultCode(error) !== 'maintain/no-master') throw error
      return error as Fault // the master may be restarting; it revokes a lease whose holder never reports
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

/** Runs the command and returns its exit code. Meanwhile, it warns if no other client is serving. */
async function runCommand(
  [command, ...args]: readonly string[],
  lease: string,
  master: MaintenanceClient,
): Promise<number> {
  const child = spawn(command as string, args, { stdio: 'inherit' })
  const { promise, resolve } = Promise.withResolvers<number>()
  child.once('error', (error) => {
    process.stderr.write(`cannot start ${command}: ${error.message}\n`)
    resolve(SHELL_SIGNAL_CODE - 1)
  })
  child.once('exit', (code, signal) => resolve(shellExitCode(code, signal)))
  // Ctrl-C on a terminal also reaches the command. This process must outlive it to release the lease.
  const ignore = (): void => {}
  process.on('SIGINT', ignore)
  let hasExited = false
  let wasAlone = false
  const watch = (async () => {
    while (!hasExited) {
      const status = await master.status(lease).catch(() => undefined) // the master may be restarting
      const isAlone = status?.open.some((one) => one.tooFewClients && one.lease === lease) === true
      if (isAlone && !wasAlone) process.stderr.write('warning: no other execution client is serving\n')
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

/** Ends the maintenance, and waits until the client serves again and the lease is closed. */
async function endMaintenance(lease: string, master: MaintenanceClient): Promise<void> {
  await withRetries(() => master.status(lease))
  const ended = await withRetries(() => master.post({ action: 'end', lease }))
  if (!ended.ok)
    process.stderr.write(`${ended.reason}: another operator released the lease, or the master restarted\n`)
  for (let hasPrinted = false; ; hasPrinted = true) {
    const status = await withRetries(() => master.status())
    if (!status.open.some((one) => one.lease === lease)) return
    if (!hasPrinted) process.stderr.write('waiting for the client to serve again\n')
    await sleep(POLL_INTERVAL_MS)
  }
}

/**
 * Retries a request, because the maintenance may have restarted the master too.
 *
 * @throws Fault maintain/no-master
 */
async function withRetries<T>(send: () => Promise<T>): Promise<T> {
  for (const untilMs = performance.now() + MASTER_RESTART_TIMEOUT_MS; ; ) {
    try {
      return await send()
    } catch (error) {
      if (performance.now() > untilMs) throw error
      await sleep(POLL_INTERVAL_MS)
    }
  }
}

function createMaintenanceClient(url: string, secret: string | undefined): MaintenanceClient {
  const send = async (query: string, body?: object): Promise<TextResponse> => {
    const endpoint = new URL(`/maintenance${query}`, url)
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
      const response = await send('', body)
      const { text } = response
      if (response.status !== 200 && response.status !== 409)
        throw new Fault(
          'maintain/no-master',
          `${url} responded with HTTP ${response.status}: ${text.slice(0, 200)}`,
        )
      const value = bodyOf(response) as Record<string, string>
      return response.status === 200
        ? { ok: true, value }
        : { ok: false, reason: value['error'] ?? 'rejected' }
    },
    async status(lease) {
      const response = await send(lease === undefined ? '' : `?lease=${lease}`)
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

function renderStatus({ open, masters, clientCare }: MaintenanceStatus): string {
  const leases = open.map(
    ({ lease, holder, client, reason, tooFewClients }) =>
      `${lease}  ${holder} (client ${client}): ${reason}${tooFewClients ? '  WARNING: too few other clients are serving' : ''}`,
  )
  return [
    open.length === 0 ? 'no client is under maintenance' : 'under maintenance',
    ...leases,
    '',
    ...formatColumns([
      ['master', 'client', 'state'],
      ...masters.map(({ master, client, reason }) => [master, client, reason ?? 'serving']),
    ]),
    '',
    ...clientCare.map(({ task, state }) => `${task} of this master's client: ${state}`),
  ].join('\n')
}
