/** Lets the processes of an earlier release, which generate no secret, work with those of this one. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { loadLocalSecret, localSecretPath } from '#service/runtime/credentials/local-secret.ts'

/**
 * Returns the variables that name this user's local secret, and the token that a control store's HTTP port needs
 * beside a secret. The token's file is written to `dir`.
 */
export function localSecretVariables(dir: string): NodeJS.ProcessEnv {
  loadLocalSecret()
  const tokenPath = join(dir, 'control-token')
  writeFileSync(tokenPath, 'the token of this test')
  return { DROVER_SECRET_FILE: localSecretPath(), DROVER_CONTROL_TOKEN_FILE: tokenPath }
}
