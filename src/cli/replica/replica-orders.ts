/**
 * Orders to a running replica, without an open port. The sender writes the order to a file beside the store
 * and sends SIGUSR2, so it needs the right to signal the process. A lock file there names the process. So an
 * order never reaches another process that reuses the pid.
 */
import { existsSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { Fault, messageOf } from '#lib/fault.ts'
import { lockHolderPid, lockFile } from '#io/node/disk/directory-lock.ts'
import type { Logger } from '#io/logger.ts'

export const REPLICA_ORDERS = ['drain', 'renew'] as const
/** `drain`: finish all requests, take no new ones, end. `renew`: replace the answer threads with new ones. */
export type ReplicaOrder = (typeof REPLICA_ORDERS)[number]

const SIGNAL = 'SIGUSR2'
/** Longer than the longest order: notice, drain and stop. */
const DONE_WITHIN_MS = 120_000
const LOOK_EVERY_MS = 50
/** Prefix of the order file's content after a failure. */
const FAILED = 'failed: '

/** Carries out orders, one at a time, until the process ends. The data folder must exist. */
export function takeOrders(
  dataPath: string,
  carryOut: (order: ReplicaOrder) => Promise<void>,
  log: Logger,
): void {
  const file = orderFile(dataPath)
  let last = Promise.resolve()
  const take = async (): Promise<void> => {
    const order = REPLICA_ORDERS.find((one) => one === readOrder(file))
    if (order === undefined) return log.warn('ignored a signal without an order', { signal: SIGNAL, file })
    log.info('received an order', { order })
    try {
      await carryOut(order)
      rmSync(file, { force: true })
    } catch (error) {
      log.error('an order failed', { order, error: messageOf(error) })
      writeFileSync(file, FAILED + messageOf(error))
    }
  }
  rmSync(file, { force: true }) // an order to an earlier process
  // Never removed: without a handler the signal would end the process.
  process.on(SIGNAL, () => void (last = last.then(take)))
  const release = lockFile(lockPath(dataPath))
  process.once('exit', release)
}

/**
 * Resolves when the replica has carried out the order.
 * @throws Fault drain/no-replica, drain/failed, drain/timeout
 */
export async function sendOrder(dataPath: string, order: ReplicaOrder): Promise<void> {
  const pid = lockHolderPid(lockPath(dataPath))
  if (pid === undefined)
    throw new Fault(
      'drain/no-replica',
      `no replica runs on ${dataPath}: give the folder that it was started with (--datadir)`,
      { dataPath },
    )
  const file = orderFile(dataPath)
  try {
    writeFileSync(`${file}.new`, order)
    renameSync(`${file}.new`, file)
    process.kill(pid, SIGNAL)
  } catch (cause) {
    const message = `the replica (pid ${pid}) cannot be reached: ${messageOf(cause)}. Run this command as the replica's user`
    throw new Fault('drain/failed', message, { pid }, { cause })
  }
  for (const end = performance.now() + DONE_WITHIN_MS; performance.now() < end; await sleep(LOOK_EVERY_MS)) {
    const isGone = lockHolderPid(lockPath(dataPath)) !== pid
    const left = readOrder(file)
    if (left?.startsWith(FAILED)) {
      rmSync(file, { force: true })
      throw new Fault('drain/failed', `the replica reports: ${left.slice(FAILED.length)}`, { pid })
    }
    if (order === 'drain' ? isGone : left === undefined) return
    if (isGone)
      throw new Fault(
        'drain/failed',
        `the replica (pid ${pid}) ended before it finished the order; see its log`,
        { pid },
      )
  }
  throw new Fault('drain/timeout', `the replica (pid ${pid}) did not finish the order in time; see its log`, {
    pid,
  })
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
