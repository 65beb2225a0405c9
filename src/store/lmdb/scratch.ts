/** A store for the time of one command. Its folder is emptied before and after, under a lock. */
import { mkdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { Fault, messageOf } from '#lib/fault.ts'
import { lockFolder } from '#io/node/disk/folder-lock.ts'
import type { Scope } from '#lib/scope.ts'
import type { KeyValue } from '#io/storage/key-value.ts'
import { openLmdb } from './key-value.ts'

/** Other files may be put into the folder too. @throws Fault store/* */
export function openScratch(path: string, scope: Pick<Scope, 'defer'>): KeyValue {
  const lock = `${path}.lock`
  const remove = (): void => rmSync(path, { recursive: true, force: true })
  try {
    mkdirSync(lock, { recursive: true })
  } catch (cause) {
    throw new Fault('store/not-writable', `${path} cannot be made: ${messageOf(cause)}`, { path }, { cause })
  }
  scope.defer(lockFolder(lock, { code: 'store/held', what: 'scratch store' }))
  remove()
  const scratch = openLmdb({ path: join(path, 'store'), mode: 'writer', durable: false })
  scope.defer(() => scratch.close().finally(remove))
  return scratch
}
