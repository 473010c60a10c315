# The conditions under which the programs of Network Service Mesh accept a path. These are not NSM's own files.
package path

claims := [io.jwt.decode(segment.token)[1] | some segment in input.path_segments]

faults contains "a token does not decode" if count(claims) != count(input.path_segments)

faults contains "a token has expired" if {
	some claim in claims
	claim.exp * 1000000000 <= time.now_ns()
}

faults contains "a token is not addressed to the next program" if {
	some position, claim in claims
	next := claims[position + 1]
	not next.sub in claim.aud
}

faults contains "the neighbour has not signed its token" if not is_signed

is_signed if io.jwt.verify_es256(input.path_segments[input.neighbour].token, input.certificate)
