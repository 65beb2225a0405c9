/**
 * Sends admin commands to a running replica without opening a port. The sender writes the command to a file
 * in the data directory and sends SIGUSR2, so it needs permission to signal the process. The pid comes from a
 * lock file that the replica holds, so the signal never reaches another process that has reused the pid.
 */
import { existsSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { Fault, messageOf } from '#lib/fault.ts'
import { lockHolderPid, lockFile } from '#io/node/disk/directory-lock.ts'
import type { Logger } from '#io/logger.ts'

export const REPLICA_ORDERS = ['drain', 'renew'] as const
/** `drain`: stop accepting requests, finish the open ones, and exit. `renew`: restart the RPC threads. */
export type ReplicaOrder = (typeof REPLICA_ORDERS)[number]

const SIGNAL = 'SIGUSR2'
/** Longer than the slowest command takes: the drain notice, the drain itself and the shutdown. */
const DONE_WITHIN_MS = 120_000
const LOOK_EVERY_MS = 50
/** If a command fails, the replica overwrites the command file with this prefix and the error. */
const FAILED = 'failed: '

/** Executes incoming commands one at a time until the process exits. The data directory must exist. */
export function takeOrders(
  dataPath: string,
  carryOut: (order: ReplicaOrder) => Promise<void>,
  log: Logger,
): void {
  const file = orderFile(dataPath)
  let last = Promise.resolve()
  const take = async (): Promise<void> => {
    const order = REPLICA_ORDERS.find((one) => one === readOrder(file))
    if (order === undefined)
      return log.warn('ignoring signal: no admin command is pending', { signal: SIGNAL, file })
    log.info('received admin command', { command: order })
    try {
      await carryOut(order)
      rmSync(file, { force: true })
    } catch (error) {
      log.error('admin command failed', { command: order, error: messageOf(error) })
      writeFileSync(file, FAILED + messageOf(error))
    }
  }
  rmSync(file, { force: true }) // discards a command that was meant for an earlier process
  // The handler is never removed, because the signal would otherwise terminate the process.
  process.on(SIGNAL, () => void (last = last.then(take)))
  const release = lockFile(lockPath(dataPath))
  process.once('exit', release)
}

/**
 * Sends a command to the replica that runs on `dataPath`, and waits until it has been executed.
 *
 * @throws Fault drain/no-replica, drain/failed, drain/timeout
 */
export async function sendOrder(dataPath: string, order: ReplicaOrder): Promise<void> {
  const pid = lockHolderPid(lockPath(dataPath))
  if (pid === undefined)
    throw new Fault(
      'drain/no-replica',
      `no replica is running on ${dataPath}: use the --datadir that the replica was started with`,
      { dataPath },
    )
  const file = orderFile(dataPath)
  try {
    writeFileSync(`${file}.new`, order)
    renameSync(`${file}.new`, file)
    process.kill(pid, SIGNAL)
  } catch (cause) {
    const message = `cannot signal the replica (pid ${pid}): ${messageOf(cause)}; run this command as the replica's user`
    throw new Fault('drain/failed', message, { pid }, { cause })
  }
  for (const end = performance.now() + DONE_WITHIN_MS; performance.now() < end; await sleep(LOOK_EVERY_MS)) {
    const isGone = lockHolderPid(lockPath(dataPath)) !== pid
    const left = readOrder(file)
    if (left?.startsWith(FAILED)) {
      rmSync(file, { force: true })
      throw new Fault('drain/failed', `the replica reported an error: ${left.slice(FAILED.length)}`, { pid })
    }
    if (order === 'drain' ? isGone : left === undefined) return
    if (isGone)
      throw new Fault(
        'drain/failed',
        `the replica (pid ${pid}) exited before completing the command; see its log`,
        { pid },
      )
  }
  throw new Fault(
    'drain/timeout',
    `timed out waiting for the replica (pid ${pid}) to complete the command; see its log`,
    {
      pid,
    },
  )
}

function readOrder(file: string): string | undefined {
  return existsSync(file) ? readFileSync(file, 'utf8').trim() : undefined
}

function orderFile(dataPath: string): string {
  return join(dataPath, 'replica.order')
}

function lockPath(dataPath: string): string {
  return join(dataPath, 'replica.lock')
}
