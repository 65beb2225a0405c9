/**
 * The status line of `drover dev`: the head, the highest block that a replica reports as proven, the lag of
 * each replica, and the requests per second. It is redrawn in place on a terminal, and otherwise printed
 * every ten seconds.
 */

import type { GatewayStatus } from '#gateway/status/status.ts'
import { httpRequest, jsonOf } from '#service/runtime/ports/http-request.ts'
import { ERASE_LINE, isStyled } from '#service/runtime/output/terminal.ts'

const TERMINAL_EVERY_MS = 250
const NON_TERMINAL_EVERY_MS = 10_000

/** Polls the status of the gateways at these URLs, and writes the status line to `out` until `stop` is called. */
export function startStatusLine(gateways: readonly string[], out: NodeJS.WriteStream): { stop(): void } {
  const redraws = isStyled(out)
  let isStopped = false
  const everyMs = redraws ? TERMINAL_EVERY_MS : NON_TERMINAL_EVERY_MS

  const draw = async (): Promise<void> => {
    const polls = await Promise.allSettled(
      gateways.map(
        async (url) => jsonOf(await httpRequest(`${url}/status`, { timeoutMs: 2_000 })) as GatewayStatus,
      ),
    )
    const statuses = polls.filter((poll) => poll.status === 'fulfilled').map((poll) => poll.value)

    // Show the status of a gateway that has a head, with the request rate of all gateways together.
    const requestsPerSecond = statuses.reduce((sum, status) => sum + status.requestsPerSecond, 0)
    const shown = statuses.find(({ head }) => head !== null) ?? statuses[0]
    const line =
      shown === undefined ? 'no gateway is responding' : renderLine({ ...shown, requestsPerSecond })
    if (!isStopped) out.write(redraws ? overwriteLine(line, out.columns) : `${line}\n`)
  }

  const timer = setInterval(() => void draw(), everyMs)
  void draw()
  return {
    stop() {
      isStopped = true
      clearInterval(timer)
      if (redraws) out.write('\n')
    },
  }
}

/**
 * Returns the text that overwrites the current terminal row with `line`, clipped because a wrapped line could
 * not be overwritten. The cursor returns to the first column, where another process may start a log line.
 */
export function overwriteLine(line: string, columns: number): string {
  return `${ERASE_LINE}${line.slice(0, columns - 1)}\r`
}

/** Formats a gateway's status as one line. */
export function renderLine(status: GatewayStatus): string {
  const lags = status.replicas.map(describeReplica)
  const head = status.head === null ? 'no head yet' : `head ${status.head.number}`
  const verified = status.verified === null ? '' : `  verified ${status.verified}`

  // Mention an unreachable node, because the replicas still show "at head" while it is down. The note comes early in
  // the line, because a terminal clips the end.
  const isClientDown = status.masters.some(({ client }) => client === 'unreachable')
  const client = isClientDown ? '  node unreachable' : ''

  const hasNoSource = status.replicas.some(({ conditions }) => conditions.includes('state-sync/no-source'))
  const hint = hasNoSource ? '  (no source of state: see --reth-datadir or --state-sync-enode)' : ''
  const rules = status.rules ? '  no trusted rules: the node serves traces and fees' : ''
  return `${head}${verified}${client}${rules}  ${lags.join('  ')}  ${status.requestsPerSecond} req/s${hint}`
}

/** Formats a replica's lag, followed by the progress of its unfinished downloads and the conditions of its state. */
function describeReplica({
  id,
  lag,
  conditions,
  syncProgress = [],
}: GatewayStatus['replicas'][number]): string {
  const progress = syncProgress
    .filter(({ permille }) => permille < 1_000)
    .map(({ what, permille }) => `, ${what} ${permille / 10} %`)

  if (conditions.includes('state-sync/stalled')) progress.push(', state sync stalled')
  if (conditions.includes('state-sync/no-source')) progress.push(', state on demand')
  if (conditions.includes('trie/mismatch')) progress.push(', repairing state')
  return `${id} ${describeLag(lag)}${progress.join('')}`
}

function describeLag(lag: number | null): string {
  if (lag === null) return 'unreachable'
  return lag === 0 ? 'at head' : `−${lag}`
}
