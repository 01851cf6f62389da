export { Client } from "./client.js";
export {
  BusyError,
  ClosedError,
  CoorddError,
  LostError,
  RefusedError,
  TokenError,
  UnavailableError,
} from "./errors.js";
export type { HoldEvent, HoldState } from "./events.js";
export type { GuardOptions, Token } from "./fence.js";
export { Guard, parseToken } from "./fence.js";
export type { AcquiredHold, Hold, Work } from "./hold.js";
export type {
  AcquireOptions,
  ClientOptions,
  LeadOptions,
  LockOptions,
  SemaphoreOptions,
  ShutdownOptions,
} from "./options.js";
export type { RunStatement, SqlConnection } from "./sql.js";
export { fenceTransaction } from "./sql.js";
