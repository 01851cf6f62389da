/** The base of this package's errors. */
export class CoorddError extends Error {
  override name = "CoorddError";
}

/** Others held the lock until the wait was over. */
export class BusyError extends CoorddError {
  override name = "BusyError";
}

/** The hold has ended without a release. Another program may have it now. */
export class LostError extends CoorddError {
  override name = "LostError";
}

/** The client was closed, or the hold was released. */
export class ClosedError extends CoorddError {
  override name = "ClosedError";
}

/** No member has answered in time. */
export class UnavailableError extends CoorddError {
  override name = "UnavailableError";
}

/** The cluster has refused a request, and would do so again. */
export class RefusedError extends CoorddError {
  override name = "RefusedError";

  constructor(
    message: string,
    /** A status code of gRPC. */
    readonly code: number,
  ) {
    super(message);
  }
}

/** A fencing token was refused. An incomparable one belongs to another cluster, resource or slot. */
export class TokenError extends CoorddError {
  override name = "TokenError";

  constructor(
    message: string,
    readonly reason: "malformed" | "stale" | "incomparable",
  ) {
    super(message);
  }
}
