on_member MONITORING
example MONITORING 'coordctl secret ca'
says MONITORING 'with any [credentials]'
use_credentials --lock-prefix monitoring/
example MONITORING 'coordctl endpoint health' | has 'is healthy'
example MONITORING 'curl' | has coordd_
