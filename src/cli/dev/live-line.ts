/**
 * The status line of `drover dev`: head, verified block, lag of each replica, requests per second. It redraws
 * itself on a terminal; elsewhere it prints a line every ten seconds.
 */

import type { GatewayStatus } from '#gateway/status/status.ts'
import { httpRequest, jsonOf } from '#cli/shared/http-request.ts'
import { ERASE_LINE, isStyled } from '#cli/shared/terminal.ts'

const TERMINAL_EVERY_MS = 250
const ELSEWHERE_EVERY_MS = 10_000

export function startLiveLine(statusUrl: string, out: NodeJS.WriteStream): { stop(): void } {
  const redraws = isStyled(out)
  let isStopped = false
  const everyMs = redraws ? TERMINAL_EVERY_MS : ELSEWHERE_EVERY_MS
  const draw = async (): Promise<void> => {
    let line: string
    try {
      line = renderLine(jsonOf(await httpRequest(statusUrl, { timeoutMs: 2_000 })) as GatewayStatus)
    } catch {
      line = 'the gateway does not answer'
    }
    if (!isStopped) out.write(redraws ? redrawn(line, out.columns) : `${line}\n`)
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
 * Replaces the line on a terminal. A line that wraps could not be replaced, so it is cut. The cursor returns to
 * the first column, where a log line of another process can begin.
 */
export function redrawn(line: string, columns: number): string {
  return `${ERASE_LINE}${line.slice(0, columns - 1)}\r`
}

function renderLine(status: GatewayStatus): string {
  const lags = status.replicas.map(({ id, lag, syncProgress = [] }) => {
    const copying = syncProgress
      .filter(({ permille }) => permille < 1_000)
      .map(({ what, permille }) => `, ${what} ${permille / 10} %`)
    return `${id} ${lag === null ? 'unreachable' : lag === 0 ? 'at head' : `−${lag}`}${copying.join('')}`
  })
  const head = status.head === null ? 'no head yet' : `head ${status.head.number}`
  const verified = status.verified === null ? '' : `  verified ${status.verified}`
  return `${head}${verified}  ${lags.join('  ')}  ${status.requestsPerSecond} req/s`
}
