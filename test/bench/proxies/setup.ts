/** A setup is one way to serve callers from the two nodes. It runs on their two machines, behind one HAProxy. */
import { startHaproxy } from '#test/support/haproxy.ts'
import type { ServerProcess } from '#test/support/server-process.ts'
import { scaled } from '#test/support/wait.ts'

/** A process that fails with its machine. */
export interface Part {
  readonly pid: number | undefined
  kill(signal: 'SIGKILL'): Promise<unknown>
  start(): Promise<unknown>
}

export interface Setup {
  readonly name: string
  /** Set if its processes compile their code as they run, and so need a longer warm-up. */
  readonly hasJit?: true
  readonly balancer: ServerProcess & { readonly url: string }
  /** Its processes on each of the two machines, apart from the node. */
  readonly machines: readonly (readonly Part[])[]
  /** The URL of the proxy or gateway on each machine. */
  readonly urls: readonly string[]
  /** Returns the processes that work on a read behind the balancer. */
  pids(): number[]
}

/** How long a proxy waits for a node before it tries the other. */
export const NODE_TIMEOUT_S = scaled(3)
/** How long the balancer waits for a proxy or gateway, which may itself be retrying. */
export const PROXY_TIMEOUT_S = scaled(10)

/**
 * Starts the HAProxy of a setup. It checks each server twice a second, and retries a failed request at the other.
 * That is safe because the callers only read.
 */
export function startBalancer(
  urls: readonly string[],
  dir: string,
  options: { readonly checkPath: string; readonly timeoutS: number; readonly servers?: readonly string[] },
): Promise<Setup['balancer']> {
  return startHaproxy(urls, dir, {
    readyPath: options.checkPath,
    settings: [
      'default-server inter 500ms fall 2 rise 2',
      'option http-buffer-request',
      'retries 3',
      'retry-on all-retryable-errors',
      `timeout check ${scaled(1)}s`,
      `timeout server ${options.timeoutS}s`,
    ],
    serverSettings: options.servers ?? [],
  })
}
