/** `drover dev`: runs a complete cluster on one machine, and prints its progress and its addresses. */
import { styleText } from 'node:util'
import { renderFindings } from '#cli/doctor/findings.ts'
import { createSteps } from './start-progress.ts'
import { startStatusLine } from './status-line.ts'
import { loggerFor } from '#service/runtime/output/logging.ts'
import { runService, STOP_ALL_MS } from '#service/runtime/lifecycle/service.ts'
import { isStyled } from '#service/runtime/output/terminal.ts'
import { openScope, type Scope } from '#base/lib/scope.ts'
import { defineCommand } from '#cli/command.ts'
import { type DevCluster, startCluster } from './cluster.ts'
import { completeOptions, devOptions } from './options.ts'
import { readyLine } from './ready-line.ts'

/** How often to check whether npm's shell has exited. */
const PARENT_EVERY_MS = 500

export const devCommand = defineCommand({
  name: 'dev',
  description:
    'Writes a cluster file into --datadir, unless you have edited the one there, and runs it. Starts anvil, a feed host, masters, replicas, gateways and a dashboard as separate processes, and stops them all on Ctrl-C. With anvil, it also generates a few transfers per block and 20 reads per second.',
  examples: [
    'drover dev',
    'drover dev --replicas 4 --gateways 3 --block-time 250ms',
    'drover dev --client ipc:/path/to/geth.ipc --datadir ./cluster',
  ],
  featured: [
    'port',
    'dashboard-port',
    'masters',
    'replicas',
    'gateways',
    'block-time',
    'datadir',
    'trie',
    'json',
    'client',
    'chain',
    'genesis',
    'state',
  ],
  options: devOptions,
  async run(parsed) {
    const values = completeOptions(parsed)
    const log = loggerFor('dev', values)
    const scope = openScope('dev')
    stopWithNpm(scope)

    const start = async () => {
      const cluster = await startCluster(values, {
        log,
        scope,
        step: createSteps(values.json ? undefined : process.stdout),
        onFindings(findings) {
          const limits = findings.filter(({ status }) => status !== 'ok')
          if (!values.json && limits.length > 0) process.stdout.write(`${renderFindings(limits)}\n\n`)
        },
      })
      scope.signal.throwIfAborted()

      if (values.json) process.stdout.write(await readyLine(cluster, scope.signal))
      else {
        printCluster(cluster, values.port)
        const line = startStatusLine(cluster.endpoints.gateways, process.stdout)
        scope.defer(() => line.stop())
      }
      return { gateway: cluster.endpoints.rpc, page: cluster.endpoints.dashboard }
    }

    await runService({ log, scope }, start, { stopMs: STOP_ALL_MS, report: 'afterStop' })
  },
})

/**
 * Stops the cluster when npm's shell exits. That shell does not forward SIGTERM, so stopping `npm start`
 * would otherwise leave the cluster running.
 */
function stopWithNpm(scope: Scope): void {
  if (process.env['npm_lifecycle_event'] === undefined) return

  const shell = process.ppid
  const timer = setInterval(() => {
    if (process.ppid === shell) return
    clearInterval(timer) // a second signal would kill the process before it has cleaned up
    process.kill(process.pid, 'SIGTERM')
  }, PARENT_EVERY_MS)
  scope.defer(() => clearInterval(timer))
}

function printCluster(
  { addresses, endpoints, config, isEdited, example, isServing }: DevCluster,
  port: number,
): void {
  const note = isEdited || endpoints.rpc.endsWith(`:${port}`) ? '' : ` (port ${port} is in use)`
  const rows = addresses.map(([what, where]) => `  ${what.padEnd(8)} ${where}`).join('\n')
  const seconds = process.uptime().toFixed(1)

  const paragraphs = [
    isStyled(process.stdout) ? styleText('dim', rows) : rows,
    isServing ? `  Ready in ${seconds} s` : `  Started in ${seconds} s, and still catching up with the chain`,
    `  JSON-RPC     ${endpoints.rpc}${note}\n  Dashboard    ${endpoints.dashboard ?? 'none'}\n  Cluster file ${config}${isEdited ? ' (edited)' : ''}`,
    `  Try:  ${example}`,
    '  drover dev is running. Press Ctrl-C to stop it.',
  ]
  process.stdout.write(`\n${paragraphs.join('\n\n')}\n\n`)
}
