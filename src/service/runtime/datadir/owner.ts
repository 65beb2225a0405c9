/** The user that may run a command in a role's data directory. */
import { otherOwnerOf } from '#base/io/node/disk/permissions.ts'
import { Fault } from '#base/lib/fault.ts'

/** Keeps root from leaving files in a data directory that its owner cannot change. @throws Fault options/invalid */
export function requireOwner(dataPath: string): void {
  const owner = otherOwnerOf(dataPath)
  if (owner !== undefined)
    throw new Fault(
      'options/invalid',
      `the owner of ${dataPath} could not change the files that root leaves there: run this command with sudo -u '#${owner.uid}'`,
    )
}
