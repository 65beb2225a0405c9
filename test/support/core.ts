/** Installs the committed core in this test process. Import it once, for its effect. */
import { installCommittedCore } from '#cli/shared/core.ts'

installCommittedCore()
