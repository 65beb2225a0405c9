/** Checks that a command in a role's data directory runs as a suitable user. */
import { otherOwnerOf } from '#base/io/node/disk/permissions.ts'
import { Fault } from '#base/lib/fault.ts'

/**
 * Rejects running as root in a data directory that another user owns, because that user could not change the
 * files that root creates.
 *
 * @throws Fault options/invalid
 */
export function requireOwner(dataPath: string): void {
  const owner = otherOwnerOf(dataPath)
  if (owner !== undefined)
    throw new Fault(
      'options/invalid',
      `the owner of ${dataPath} could not change the files that root leaves there: run this command with sudo -u '#${owner.uid}'`,
    )
}
