"""What frameworks write to etcd when they register an instance."""

KRATOS = """{"id":"1","name":"pay","version":"v2","metadata":{"zone":"eu"},
"endpoints":["grpc://h:1?isSecure=false","http://h:2?isSecure=true","http://other:3"]}"""
MICRO = """{"name":"pay","version":"v2","metadata":null,"endpoints":[{"name":"Pay.Call"}],
"nodes":[{"id":"pay-1","address":"h:1","metadata":{"zone":"eu"}}]}"""
